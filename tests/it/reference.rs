//! Checks the tables of options and metrics against their pages in the manual, and against the library.

use swimring::Eviction;
use swimring::front::FrontSettings;
use swimring_runtime::options::given::Given;
use swimring_runtime::options::row::Row;
use swimring_runtime::options::table::{NodeOptions, ROWS};
use swimring_runtime::telemetry::metrics::METRICS;

const UPDATE: &str = "UPDATE_PAGES=1 cargo test --workspace --test it reference::";

/// Checks the generated lines of a page, which follow its last comment.
fn check_page(page: &str, lines: &[String]) {
    let path = format!("{}/../{page}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).expect("the page exists");
    let (head, _) = text.rsplit_once("-->\n").expect("the page has a comment");
    let expected = format!("{head}-->\n{}\n", lines.join("\n"));
    if std::env::var_os("UPDATE_PAGES").is_some() {
        std::fs::write(&path, expected).expect("the page can be written");
    } else {
        assert!(text == expected, "{page} is out of date: run `{UPDATE}`");
    }
}

#[test]
fn the_page_of_options_is_up_to_date() {
    let mut lines = Vec::new();
    for group in ROWS.chunk_by(|one, next| one.heading == next.heading) {
        lines.push(format!("\n### {}\n", group[0].heading));
        lines.push("| Option | Default | Embedded | Meaning |\n|---|---|---|---|".into());
        lines.extend(group.iter().filter(|row| !row.is_hidden).map(line_of_option));
    }
    check_page("docs/options.md", &lines);
}

fn line_of_option(row: &Row) -> String {
    let value = if row.choices.is_empty() { row.value.into() } else { row.choices.join("\\|") };
    let usage = format!("--{} {value}", row.flag);
    let default = row.default.unwrap_or_default();
    let embedded = if row.is_embedded() { "yes" } else { "" };
    format!("| `{}` | {default} | {embedded} | {} |", usage.trim(), row.help)
}

#[test]
fn the_page_of_metrics_is_up_to_date() {
    let mut rows = Vec::new();
    for metric in METRICS {
        let kind = format!("{:?}", metric.kind).to_lowercase();
        rows.push(format!("| `{}` | {kind} | {} | {} |", metric.name, metric.labels.join(", "), metric.help));
    }
    rows.sort();
    rows.insert(0, "\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|".into());
    check_page("docs/metrics.md", &rows);
}

#[test]
fn the_options_have_the_defaults_and_choices_of_the_library() {
    let Ok(options) = NodeOptions::parse(&Given::defaults()) else { panic!("a default is invalid") };
    let front = FrontSettings::default();
    assert_eq!(options.app_max_requests, front.requests_max);
    assert_eq!(options.app_timeout, front.answer_timeout.as_secs());
    assert_eq!(options.drain, front.drain.as_secs());
    let policies: Vec<&str> = Eviction::ALL.iter().map(|policy| policy.name()).collect();
    assert_eq!(options.eviction.row.choices, policies);
}
