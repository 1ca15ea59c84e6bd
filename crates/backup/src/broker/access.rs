//! What a connection to a broker needs besides its address.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use rivven_broker_client::Login;

use super::tls::Tls;

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// Log in to the broker as this user, by SCRAM
    #[arg(long, global = true, value_name = "NAME", env = "RIVVEN_USERNAME")]
    username: Option<String>,
    /// The file with the user's password. It is read for each connection
    #[arg(long, global = true, value_name = "FILE", env = "RIVVEN_PASSWORD_FILE")]
    password_file: Option<PathBuf>,
    /// How long to retry while the broker denies the login or a right, which may be new
    #[arg(long, global = true, value_name = "N", default_value_t = 150)]
    login_wait_seconds: u32,
}

#[derive(Clone, Default)]
pub(crate) struct Access {
    pub tls: Tls,
    pub login: Option<Login>,
    /// For how long denied requests are repeated.
    pub wait: Duration,
}

impl Access {
    pub fn new(tls: &Tls, args: &LoginArgs) -> Self {
        let mut access = Self {
            tls: tls.clone(),
            ..Self::default()
        };
        match (&args.username, &args.password_file) {
            (Some(username), Some(file)) => {
                access.login = Some(Login::new(username.clone(), file.clone()));
                access.wait = Duration::from_secs(args.login_wait_seconds.into());
            }
            (None, None) => {}
            // No error, because the variable may be meant for another program.
            _ => eprintln!("warning: no login, as it needs both --username and --password-file"),
        }
        access
    }

    /// Makes a denial an error at once.
    pub fn without_waiting(mut self) -> Self {
        self.wait = Duration::ZERO;
        self
    }
}
