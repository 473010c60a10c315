//! Tests the geometry of the map as a real browser renders it.

use serde_json::json;

use super::super::picture::NODES_MAX;
use super::chromium::Page;
use super::daemon;

#[test]
fn labels_overlap_neither_lines_nor_nodes_nor_each_other() {
    let daemon = daemon();
    let Some(mut page) = Page::open(&daemon) else { return };
    page.evaluate(include_str!("map.js"));
    assert_eq!(page.evaluate("overlaps()"), json!([]));
    page.screenshot("map");
    for count in 1..=NODES_MAX {
        // Names have up to 63 letters.
        for letters in [1, 63] {
            let overlaps = page.evaluate(&format!("drawFullMesh({count}, {letters}); overlaps()"));
            assert_eq!(overlaps, json!([]), "{count} nodes with names of {letters} letters");
        }
    }
    let moved = "drawFullMesh(3, 1); document.querySelector('#map text').setAttribute('y', 30); overlaps()";
    assert_eq!(
        page.evaluate(moved),
        json!(["label 0 touches a line"]),
        "the test must be able to detect an overlap"
    );
    page.evaluate("paused = true; drawFullMesh(17, 6)");
    page.screenshot("map-17");
}
