# Operates k9s in a terminal, and prints what it has seen.
trap 'tmux kill-server' EXIT
see() { await "$1" tmux capture-pane -p; echo "$2"; }
tmux -u -f /dev/null new-session -d -x 150 -y 30 k9s --splashless
see 'demo-0 .* 1/1 .*Running' 'the pod'
tmux send-keys l
see serving-the-site 'its log'
tmux send-keys Escape
see 'demo-0 .* 1/1 .*Running' 'the pod again'
tmux send-keys s
see '/ #' 'a prompt'
tmux send-keys 'echo answer-$((6 * 7))' Enter
see answer-42 'the answer'
