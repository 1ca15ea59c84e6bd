//! The first page of the help. clap cannot put commands under headings.

use std::fmt::Write;

use clap::Command;

/// Each heading with the first of its commands, in the order in which they are declared.
const HEADINGS: [(&str, &str); 5] = [
    ("status", "See what happens"),
    ("topics", "Records and groups"),
    ("plan", "Change a cluster"),
    ("backups", "Protect and repair"),
    ("completion", "Other commands"),
];

const EXAMPLES: &str = "  kubectl rivven status -A                  # what needs attention
  kubectl rivven top                        # traffic, lag and disk
  kubectl rivven consume orders --tail 10   # the last records of a topic
  kubectl rivven plan -f cluster.yaml       # what a change would do
  kubectl rivven help rewind                # the flags of a command";

pub fn with_headings(root: Command) -> Command {
    let styles = root.get_styles();
    let (header, literal) = (*styles.get_header(), *styles.get_literal());
    let mut page = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for command in root.get_subcommands() {
        let name = command.get_name();
        if let Some((_, heading)) = HEADINGS.iter().find(|(first, _)| *first == name) {
            let _ = writeln!(page, "\n{header}{heading}:{header:#}");
        }
        let about = command.get_about().unwrap_or_default();
        let _ = writeln!(page, "  {literal}{name:<12}{literal:#} {about}");
    }
    root.help_template(format!(
        "{page}\n{header}Options:{header:#}\n{{options}}\n\n{header}Examples:{header:#}\n{EXAMPLES}\n"
    ))
}
