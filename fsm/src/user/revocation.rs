//! Decides whether a request to revoke a user's passwords is due, complete, or waits for a new password.

/// The value of the annotation `rivven.io/revoke`, and the one that the user's Secret records as carried out.
#[derive(Clone, Copy, Debug)]
pub struct RevocationRequest<'a> {
    pub requested: Option<&'a str>,
    pub recorded: Option<&'a str>,
}

/// The passwords with which the user can log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidPasswords {
    None,
    /// The user's Secret is gone, and the cluster's policy keeps its password.
    OnlyInPolicy,
    Current,
    CurrentAndPrevious,
}

/// The password that would replace all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// The operator generates it, or `passwordSecretRef` has another one than the current one.
    New,
    /// `passwordSecretRef` still has the current password.
    Unchanged,
    /// The password in `passwordSecretRef` cannot be used.
    Unusable,
}

/// What follows from a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// All passwords are replaced as soon as there is a usable one.
    pub is_due: bool,
    /// The old password is still valid, although its owner may believe that it has ended.
    pub awaits_password: bool,
}

impl<'a> RevocationRequest<'a> {
    /// Whether the Secret records no answer to the request.
    pub fn is_open(self) -> bool {
        self.requested.is_some() && self.requested != self.recorded
    }

    /// Returns the last request, if it was carried out.
    pub fn completed(self) -> Option<&'a str> {
        self.recorded.filter(|_| !self.is_open())
    }

    pub fn decide(self, valid: ValidPasswords, replacement: Replacement) -> Revocation {
        let is_unusable = replacement == Replacement::Unusable;
        let (is_due, awaits_password) = match valid {
            _ if !self.is_open() => (false, false),
            ValidPasswords::None => (false, false),
            // The next Secret leaves out the password of the policy.
            ValidPasswords::OnlyInPolicy => (false, is_unusable),
            // The revocation would end no password, and yet count as complete.
            ValidPasswords::Current if replacement == Replacement::Unchanged => (false, true),
            ValidPasswords::Current | ValidPasswords::CurrentAndPrevious => (true, is_unusable),
        };
        Revocation {
            is_due,
            awaits_password,
        }
    }
}
