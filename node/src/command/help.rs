//! The layout of `--help`: the groups of the commands, and their examples. Clap has headings only for options.

use clap::Command;

/// Longer lines are hard to read, even in a wide terminal.
const COLUMNS_MAX: usize = 100;

struct Group {
    heading: &'static str,
    commands: &'static [&'static str],
}

const GROUPS: [Group; 7] = [
    Group { heading: "Try it on this machine", commands: &["dev", "demo"] },
    Group { heading: "Set up and run a node", commands: &["node", "init", "certs", "config"] },
    Group {
        heading: "Inspect the cluster",
        commands: &["status", "check", "health", "members", "published", "top", "events", "views", "ring", "bundle"],
    },
    Group { heading: "Keys and data", commands: &["put", "get", "del", "keys", "lookup", "explain", "data"] },
    Group { heading: "Jobs and background work", commands: &["run", "jobs", "effects"] },
    Group {
        heading: "Maintenance and recovery",
        commands: &["cordon", "uncordon", "weigh", "tag", "leave", "log", "majority"],
    },
    Group { heading: "Shell integration", commands: &["completions", "man"] },
];

/// A line `[swimring data]` begins the examples of that command.
const EXAMPLES: &str = include_str!("help/examples.txt");

pub(super) fn arrange(program: Command) -> Command {
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for group in &GROUPS {
        template += &group.render(&program);
    }
    template += &format!("\n{}\n{{options}}{{after-help}}\n\n", heading(&program, "Options"));
    template += "Run `swimring help COMMAND` for the options and examples of a command.";
    add_examples(program, "swimring").help_template(template).max_term_width(COLUMNS_MAX)
}

impl Group {
    fn render(&self, program: &Command) -> String {
        let literal = program.get_styles().get_literal();
        let width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
        let mut text = format!("\n{}\n", heading(program, self.heading));
        for name in self.commands {
            let summary = program.find_subcommand(name).and_then(Command::get_about).expect("the command exists");
            text += &format!("  {literal}{name:width$}{literal:#}  {summary}\n");
        }
        text
    }
}

fn heading(command: &Command, title: &str) -> String {
    let style = command.get_styles().get_header();
    format!("{style}{title}:{style:#}")
}

/// `path` is what the user types for the command, such as `swimring data export`.
fn add_examples(command: Command, path: &str) -> Command {
    let command = command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        add_examples(child, &path)
    });
    let Some((_, following)) = EXAMPLES.split_once(&format!("[{path}]\n")) else { return command };
    let examples = following.split_once("\n[").map_or(following, |(own, _)| own);
    let text = format!("{}\n{}", heading(&command, "Examples"), examples.trim_end());
    command.after_help(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::definition;

    fn with_descendants(command: &Command) -> Vec<Command> {
        let descendants = command.get_subcommands().flat_map(with_descendants);
        descendants.chain([command.clone()]).collect()
    }

    /// Splits a command line as a shell does, up to a redirection.
    fn words(line: &str) -> Vec<&str> {
        let mut words = Vec::new();
        for (index, part) in line.split('"').enumerate() {
            let is_quoted = index % 2 == 1;
            if is_quoted {
                words.push(part);
            } else {
                words.extend(part.split_whitespace());
            }
        }
        words.into_iter().take_while(|word| !["<", ">", "&&"].contains(word)).collect()
    }

    #[test]
    fn each_command_is_in_one_group() {
        let program = definition();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut names: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|group| group.commands).concat();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, names);
    }

    #[test]
    fn all_help_fits_into_a_terminal_of_80_columns() {
        for command in with_descendants(&definition()) {
            let mut command = command.term_width(80);
            let help = format!("{}\n{}", command.render_help(), command.render_long_help());
            for line in help.lines().chain(EXAMPLES.lines()) {
                assert!(line.chars().count() <= 80, "{}: {line}", command.get_name());
            }
        }
    }

    #[test]
    fn each_example_is_shown_and_has_valid_arguments() {
        let commands = with_descendants(&definition());
        let shown = commands.iter().filter_map(Command::get_after_help).count();
        assert_eq!(shown, EXAMPLES.lines().filter(|line| line.starts_with('[')).count());
        for line in EXAMPLES.replace("\\\n", "").lines().filter(|line| line.starts_with("  swimring ")) {
            if let Err(problem) = definition().try_get_matches_from(words(line)) {
                panic!("{line}\n{problem}");
            }
        }
    }
}
