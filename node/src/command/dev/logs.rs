//! Shows the logs of the nodes, each line with the name of its node.

use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::ChildStderr;

use crate::command::cluster::plain;
use crate::command::screen::Screen;

#[derive(Deserialize)]
struct LogLine {
    level: String,
    fields: Map<String, Value>,
}

pub(super) async fn show(log: ChildStderr, node: String, screen: Screen, is_json: bool) {
    let mut lines = BufReader::new(log).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if is_json && let Ok(mut object) = serde_json::from_str::<Map<String, Value>>(&line) {
            object.insert("node".into(), node.clone().into());
            errln!("{}", Value::Object(object));
        } else {
            let text = serde_json::from_str(&line).map_or(line, as_text);
            screen.say(&format!("{node}: {}", plain(&text)));
        }
    }
}

fn as_text(LogLine { level, mut fields }: LogLine) -> String {
    let message = fields.remove("message").unwrap_or_default();
    let mut text = format!("{level} {}", message.as_str().unwrap_or_default());
    for (name, value) in fields {
        text += &format!(" {name}={value}");
    }
    text
}

/// Why a node has not started, in its own words.
pub(super) async fn last_error(log: ChildStderr) -> Option<String> {
    let mut lines = BufReader::new(log).lines();
    let mut last = None;
    while let Ok(Some(line)) = lines.next_line().await {
        if let Some(error) = line.strip_prefix("swimring: ").or_else(|| line.strip_prefix("error: ")) {
            last = Some(error.to_owned());
        }
    }
    last
}
