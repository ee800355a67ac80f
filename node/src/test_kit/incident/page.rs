//! Draws a history as HTML that has no script, and loads nothing else.

use self::timeline::Fate;
use super::explanation::Explanation;
use super::history::History;
use super::impact::{Cost, Impact, seconds};

mod beliefs;
mod canvas;
mod claims;
mod lanes;
mod sides;
mod timeline;

/// The most operations that are listed.
const LISTED_MAX: usize = 1_000;
const STYLE: &str = "
body { margin: 0 auto; max-width: 1240px; padding: 20px 24px 60px; font: 14px/1.45 system-ui, sans-serif; color: #1b1f24; background: #fff; }
h1 { font-size: 21px; margin: 0 0 4px; } h2 { font-size: 15px; margin: 28px 0 6px; } p { margin: 4px 0; }
pre { background: #f6f7f9; padding: 10px; overflow: auto; border-radius: 4px; }
table { border-collapse: collapse; width: 100%; font-variant-numeric: tabular-nums; }
th, td { text-align: left; padding: 3px 10px 3px 0; border-bottom: 1px solid #d9dde3; vertical-align: top; }
th, .faint { color: #667; } .bad { color: #b00020; } .scroll { max-height: 460px; overflow: auto; }
section > h1 { margin-top: 44px; padding-top: 16px; border-top: 2px solid #1b1f24; }
summary { cursor: pointer; margin: 4px 0; }
details details { margin-left: 16px; } details details > svg { margin-left: -16px; width: calc(100% + 16px); }
.sides { table-layout: fixed; } .sides th:first-child { width: 16%; }
.sides td, .sides th { padding: 6px 16px 6px 0; }
dl { display: grid; grid-template-columns: max-content 1fr; gap: 0 12px; margin: 0; }
dt { color: #667; text-align: right; } dd { margin: 0; } ul { margin: 0; padding-left: 18px; }";

/// What the page says besides the history.
#[derive(Debug)]
pub struct Heading<'a> {
    pub verdict: &'a str,
    /// Which of safety and availability have held, if a checker has judged the run.
    pub promises: Option<String>,
    pub seed: u64,
    pub plan: &'a str,
    pub violations: Vec<String>,
    /// Each rule that was used: its name, how often, and what it allows.
    pub rules: Vec<[String; 3]>,
}

/// One of several runs on a page.
#[derive(Debug)]
pub struct Part<'a> {
    pub name: &'a str,
    pub heading: Heading<'a>,
    pub history: &'a History,
}

pub fn page(heading: &Heading<'_>, history: &History) -> String {
    document(&run("Simulated incident", heading, history))
}

/// A page that compares the impact of several runs, and then shows each of them in full.
pub fn comparison(title: &str, parts: &[Part<'_>]) -> String {
    let mut rows = Vec::new();
    let mut links = Vec::new();
    let mut sections = Vec::new();
    for (number, Part { name, heading, history }) in parts.iter().enumerate() {
        rows.push(row_of_cost(name.to_string(), heading.verdict, &Impact::of(history).total));
        links.push(format!("<a href=\"#run{number}\">{}</a>", escape(name)));
        sections.push(format!("<section id=\"run{number}\">\n{}</section>", run(name, heading, history)));
    }
    let body = [
        format!("<h1>{}</h1>", escape(title)),
        table("The runs compared", columns_of_cost("run", "verdict"), rows),
        format!("<p>Go to: {}</p>", links.join(", ")),
        sections.join("\n"),
    ];
    document(&body.join("\n"))
}

fn document(body: &str) -> String {
    [
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">",
        "<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">",
        &format!("<title>Swimring: simulated incident</title>\n<style>{STYLE}</style>"),
        body,
    ]
    .join("\n")
}

fn run(name: &str, heading: &Heading<'_>, history: &History) -> String {
    let violations = heading.violations.iter().map(|violation| [violation.clone()]);
    [
        format!("<h1>{}: {}</h1>", escape(name), escape(heading.verdict)),
        heading.promises.as_ref().map(|promises| format!("<p>{}</p>", escape(promises))).unwrap_or_default(),
        format!(
            "<p class=\"faint\">seed {}, {} nodes, {} s</p>",
            heading.seed,
            history.zones.len(),
            history.end.as_secs()
        ),
        format!("<div class=\"bad\">{}</div>", table("Violations", ["what did not hold"], violations)),
        costs(history),
        sides::section(&Explanation::of(history)),
        timeline::section(history),
        beliefs::section(history),
        claims::section(history),
        table("Rules that allow this impact", ["rule", "used", "what it allows"], heading.rules.iter().cloned()),
        statuses(history),
        operations(history),
        format!("<h2>The plan</h2>\n<pre>{}</pre>\n", escape(heading.plan)),
    ]
    .join("\n")
}

/// The table of the impact, and the timeline.
pub fn impact(history: &History) -> String {
    format!("{}\n{}", costs(history), timeline::section(history))
}

fn costs(history: &History) -> String {
    let impact = Impact::of(history);
    let mut rows = vec![row_of_cost("the whole run".into(), "all callers", &impact.total)];
    for fault in &impact.faults {
        let mut label = format!("at {}: {}", seconds(fault.at_ms), fault.fault);
        if let Some(traffic) = fault.traffic {
            label = format!("{label}: {traffic}");
        }
        rows.extend(
            fault.groups.iter().map(|group| row_of_cost(std::mem::take(&mut label), &group.callers, &group.cost)),
        );
        if fault.groups.is_empty() {
            rows.push(row_of_cost(
                label,
                if fault.has_hit { "none before the next fault" } else { "it hit nothing" },
                &Cost::default(),
            ));
        }
    }
    let remarks = Vec::from_iter(impact.remarks().iter().map(|remark| format!("<p>{}</p>", escape(remark)))).concat();
    table("Impact", columns_of_cost("fault", "callers"), rows) + &remarks
}

fn columns_of_cost<'a>(first: &'a str, second: &'a str) -> [&'a str; 8] {
    [first, second, "operations", "failed", "unavailable", "stale reads", "lost writes", "slowest"]
}

fn row_of_cost(first: String, second: &str, cost: &Cost) -> [String; 8] {
    let [operations, failed, stale, lost] =
        [cost.operations, cost.failed, cost.stale_reads, cost.lost_writes].map(|count| count.to_string());
    [first, second.into(), operations, failed, seconds(cost.unavailable_ms), stale, lost, seconds(cost.slowest_ms)]
}

/// The list of the operations that went wrong.
pub fn operations(history: &History) -> String {
    let rows = history.operations.iter().enumerate().filter_map(|(number, operation)| {
        let fate = Fate::of(operation).filter(|fate| !matches!(fate, Fate::Succeeded | Fate::Waited))?;
        Some([history.describe(number), fate.look().label.into(), operation.rule.clone().unwrap_or_default()])
    });
    let count = rows.clone().count();
    let title = format!("Operations that went wrong ({} of {count})", count.min(LISTED_MAX));
    table(&title, ["operation", "what went wrong", "rule that allows it"], rows.take(LISTED_MAX))
}

fn statuses(history: &History) -> String {
    let rows = history.statuses.iter().map(|status| {
        [seconds(status.time.start.as_millis() as u64), history.name(status.node), status.summary.clone()]
    });
    table("What swimring status said", ["at", "node", "first line"], rows)
}

/// Nothing if there are no rows.
fn table<const N: usize>(title: &str, columns: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let cell = |text: String| format!("<td>{}</td>", escape(&text));
    let rows = Vec::from_iter(rows.into_iter().map(|row| format!("<tr>{}</tr>\n", row.map(cell).concat()))).concat();
    if rows.is_empty() {
        return rows;
    }
    let head = columns.map(|column| format!("<th>{column}</th>")).concat();
    format!("<h2>{title}</h2>\n<div class=\"scroll\"><table><tr>{head}</tr>\n{rows}</table></div>")
}

/// A part of the page that the reader can unfold.
fn details(summary: &str, html: &str) -> String {
    format!("\n<details><summary>{}</summary>\n{html}</details>", escape(summary))
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
