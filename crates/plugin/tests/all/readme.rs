//! The README shows what its manifest causes. `UPDATE_GENERATED=1` draws its pictures again.

use std::fmt::Write;
use std::fs;

use rivven_sim::Behaviour;
use rivven_test_support::manual;
use serde_json::{Value, json};

use crate::status::three_hours_ago;
use crate::support::{TOPICS, World, backup, connect, topic};
use crate::terminal::{Terminal, execute, operator};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The size of a character in the picture.
const WIDTH: usize = 9;
const HEIGHT: usize = 20;
const DARK: &str = "#161b22";
const LIGHT: &str = "#e6edf3";

/// The README's first code block in this language.
fn block(language: &str) -> String {
    let readme = fs::read_to_string(format!("{ROOT}/README.md")).unwrap();
    manual::blocks(&readme, language)[0].trim().to_owned()
}

/// Applies the README's cluster and its topic.
async fn with_the_manifest() -> World {
    let world = World::started();
    for object in serde_saphyr::from_multiple::<Value>(&block("yaml")).unwrap() {
        world.apply(object);
    }
    world.settle().await.unwrap();
    world
}

/// Does what a comment between the rows says.
fn follow(comment: &str, world: &World) {
    if let Some(size) = comment.strip_prefix("set storage.size to ") {
        let spec = json!({ "storage": { "size": size } });
        world.change("RivvenCluster", "orders", &spec);
    } else {
        let command = comment.strip_prefix("kubectl rivven ").unwrap();
        Terminal::at(&world.sim).run(command).assert(0, &[]);
    }
}

/// The README may leave out a short step, but neither a phase nor the result.
fn assert_shortens(shown: &[String], printed: &[String]) {
    let phases = |rows: &[String]| {
        let cells = rows.iter().filter_map(|row| row.split_whitespace().nth(1));
        let mut phases: Vec<_> = cells.map(str::to_owned).collect();
        phases.dedup();
        phases
    };
    let mut rest = printed.iter();
    assert!(
        shown.iter().all(|row| rest.any(|it| it == row))
            && shown.last() == printed.last()
            && phases(shown) == phases(printed),
        "the README shows {shown:#?}, but kubectl prints {printed:#?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_manifest_and_the_edits_cause_the_rows_beside_them() {
    let world = with_the_manifest().await;
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut seen = 0;
    for (index, operation) in block("console").split("\n# ").enumerate() {
        let mut lines = operation.lines().map(words);
        let comment = lines.next().unwrap();
        if index == 0 {
            let header = lines.next().unwrap();
            assert_eq!(header, "NAME PHASE READY VERSION STORAGE REASON");
        } else {
            follow(&comment, &world);
        }
        world.pass(60).await;
        world.settle().await.unwrap();
        let rows = world.rows("RivvenCluster", "orders");
        let printed: Vec<_> = rows[seen..]
            .iter()
            .map(|it| format!("orders {it}"))
            .collect();
        assert_shortens(&lines.collect::<Vec<_>>(), &printed);
        seen = rows.len();
    }
    assert_eq!(world.each(TOPICS, "/status/phase"), ["Ready"]);
}

#[tokio::test(start_paused = true)]
async fn the_picture_shows_what_status_prints() {
    let world = with_the_manifest().await;
    operator(&world.sim);
    world.behave(|pod| {
        let is_backup = pod["metadata"]["labels"]["rivven.io/backup"].is_string();
        is_backup.then_some(Behaviour::Ends)
    });
    let orders = json!({ "name": "orders" });
    let sources = json!([{ "name": "shop", "connector": "datagen", "topic": "invoices" }]);
    world.apply(topic(
        "payments",
        &json!({ "clusterRef": orders, "replicationFactor": 3 }),
    ));
    world.apply(connect(
        &json!({ "clusterRef": orders, "sources": sources }),
    ));
    world
        .apply_and_settle(backup(&json!({ "clusterRef": orders })))
        .await;
    three_hours_ago(&world.sim);

    let terminal = Terminal::at(&world.sim);
    let printed = execute(terminal.command("status orders").env("CLICOLOR_FORCE", "1"));
    printed.assert_printed(1, "payments");
    assert_picture("status", "status orders", &printed.out);
}

/// Only a real broker has traffic, so the end-to-end test of monitoring saves this screen.
#[test]
fn the_picture_of_top_shows_the_saved_screen() {
    assert_picture("top", "top shop", include_str!("top.ansi"));
}

fn assert_picture(name: &str, arguments: &str, printed: &str) {
    let picture = svg(&format!("$ kubectl rivven {arguments}\n{printed}"));
    let file = format!("{ROOT}/docs/start/{name}.svg");
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        fs::write(&file, &picture).unwrap();
    }
    assert_eq!(
        fs::read_to_string(file).unwrap(),
        picture,
        "run `cargo xtask generate`"
    );
}

/// Draws a terminal of 80 columns.
fn svg(screen: &str) -> String {
    let (width, height) = (84 * WIDTH, (screen.lines().count() + 2) * HEIGHT);
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" xml:space="preserve" width="{width}" height="{height}" font-family="Menlo, DejaVu Sans Mono, monospace" font-size="15">
<rect width="100%" height="100%" rx="8" fill="{DARK}"/>
"#
    );
    for (row, line) in screen.lines().enumerate() {
        let (mut x, top) = (2 * WIDTH, (row + 1) * HEIGHT);
        for part in format!("0m{line}").split("\x1b[") {
            let (code, text) = part.split_once('m').unwrap();
            if text.is_empty() {
                continue;
            }
            let length = text.chars().count() * WIDTH;
            let (weight, colour) = match code {
                "0" => ("normal", LIGHT),
                "1" => ("bold", LIGHT),
                "42" => {
                    let place = format!(r#"x="{x}" y="{top}" width="{length}" height="{HEIGHT}""#);
                    writeln!(svg, r##"<rect {place} fill="#3fb950"/>"##).unwrap();
                    ("normal", DARK)
                }
                other => panic!("the picture has no style for the code {other}"),
            };
            // Not every viewer obeys `xml:space`.
            let text = text
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace(' ', "\u{a0}");
            let place = format!(r#"x="{x}" y="{}" textLength="{length}""#, top + 15);
            writeln!(
                svg,
                r#"<text {place} font-weight="{weight}" fill="{colour}">{text}</text>"#
            )
            .unwrap();
            x += length;
        }
    }
    svg + "</svg>\n"
}
