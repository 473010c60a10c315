//! Nodes behind NATs of every kind. The tests share one program so that they run in parallel, because they mostly wait
//! for routers to lose their state.

mod behind_nat;
mod matrix;
