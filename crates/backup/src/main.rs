//! `rivven-backup`: saves the records of a Rivven broker, and brings them back.

fn main() -> std::process::ExitCode {
    rivven_backup::cli::main()
}
