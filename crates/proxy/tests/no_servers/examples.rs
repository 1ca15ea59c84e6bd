//! The manual shows the examples that the tests with servers run.

#[test]
fn the_page_shows_these_files() {
    let page = include_str!("../../../../docs/run/applications.md");
    assert!(page.contains(include_str!("../servers/examples/orders.rs")));
    assert!(page.contains(include_str!("../servers/examples/orders.py")));
}
