//! Exit codes and messages.

use std::process::ExitCode;
use std::{fmt, io};

use clap::error::{ContextKind, ErrorKind};

const FAILED: u8 = 1;
/// The same as clap's.
const USAGE: u8 = 2;
const UNREACHABLE: u8 = 3;
const NOT_FOUND: u8 = 4;
const NOT_PERMITTED: u8 = 5;

/// Shown at the end of `--help`.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  something failed, or `doctor` found a problem
  2  the command line or the configuration is invalid
  3  no agent can be reached
  4  no such node or key
  5  no permission to use the agent's socket";

/// Why a command ended early: one line, with a remedy.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    text: String,
}

impl Failure {
    /// An empty text prints nothing.
    pub(crate) fn new(code: u8, text: impl fmt::Display) -> Self {
        Self { code, text: text.to_string() }
    }

    /// The reader of the output has closed it.
    pub(crate) fn output_closed() -> Self {
        Self::new(0, "")
    }

    /// The node rejected the request, or it failed.
    pub(crate) fn failed(text: impl fmt::Display) -> Self {
        Self::new(FAILED, text)
    }

    /// The command line or configuration is invalid. A supervisor may take this as final, so it is
    /// not for what the host lacks only for now.
    pub(crate) fn usage(text: impl fmt::Display) -> Self {
        Self::new(USAGE, text)
    }

    /// A file that the command line names cannot be used. Either the name is wrong, or the host is
    /// in trouble, as with a full disk.
    pub(crate) fn of_named_file(error: &io::Error, text: impl fmt::Display) -> Self {
        use io::ErrorKind::{
            InvalidFilename, IsADirectory, NotADirectory, NotFound, Other, PermissionDenied,
        };
        match error.kind() {
            // `Other` never comes from the system: it is a verdict on the content.
            InvalidFilename | IsADirectory | NotADirectory | NotFound | Other
            | PermissionDenied => Self::usage(text),
            _ => Self::failed(text),
        }
    }

    /// No agent can be reached.
    pub(crate) fn unreachable(text: impl fmt::Display) -> Self {
        Self::new(UNREACHABLE, text)
    }

    /// There is no such node or key.
    pub(crate) fn not_found(text: impl fmt::Display) -> Self {
        Self::new(NOT_FOUND, text)
    }

    /// This user may not use the agent's socket.
    pub(crate) fn not_permitted(text: impl fmt::Display) -> Self {
        Self::new(NOT_PERMITTED, text)
    }

    /// Adds that the agent may have got the request, and may yet carry it out.
    pub(crate) fn with_unknown_outcome(self) -> Self {
        Self::new(self.code, format!("{} (the change may still take effect)", self.text))
    }

    /// Whether no agent has answered.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.code == UNREACHABLE
    }

    /// Whether there is a message to print.
    pub(crate) fn has_message(&self) -> bool {
        !self.text.is_empty()
    }

    /// For a failure whose message has been printed.
    pub(crate) fn without_message(self) -> Self {
        Self::new(self.code, "")
    }

    pub(crate) fn code(&self) -> ExitCode {
        ExitCode::from(self.code)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Returns our equivalent of a flag or value from other tools, such as Serf and Consul.
///
/// Clap only compares spellings, so it would suggest `alive` for `failed`.
fn our_term_for(error: &clap::Error) -> Option<&'static str> {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let argument = context(ContextKind::InvalidArg);
    let is_agent = context(ContextKind::Usage).contains(" agent ");

    match error.kind() {
        ErrorKind::UnknownArgument if is_agent => match &*argument {
            "--join" | "--retry-join" | "--peers" => Some("--seeds"),
            "--bind" => Some("--listen"),
            _ => None,
        },
        ErrorKind::InvalidValue if argument.starts_with("--status") => {
            match &*context(ContextKind::InvalidValue) {
                "failed" | "down" => Some("dead"),
                "leaving" => Some("left"),
                _ => None,
            }
        }
        _ => None,
    }
}

impl From<clap::Error> for Failure {
    /// Keeps the error and the tip, in one line. Clap prints them as paragraphs, followed by the
    /// usage.
    fn from(error: clap::Error) -> Self {
        let text = error.to_string();
        let mut paragraphs = text.split("\n\n");
        let one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let wrong = one_line(paragraphs.next().unwrap_or_default());
        let wrong = wrong.strip_prefix("error: ").unwrap_or(&wrong);
        if let Some(term) = our_term_for(&error) {
            return Self::usage(format!("{wrong}; did you mean '{term}'?"));
        }

        let tip = paragraphs.find_map(|it| it.trim_start().strip_prefix("tip: ")).map(one_line);
        Self::usage(match tip {
            Some(tip) => format!("{wrong}; {tip}"),
            // Our own value parsers already say what to write.
            None if error.kind() == ErrorKind::ValueValidation => wrong.to_owned(),
            None => format!("{wrong}; see --help"),
        })
    }
}
