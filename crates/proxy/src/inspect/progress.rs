//! Counts the requests of a connection that may have run, for the notice to a forwarder.

#[derive(Default)]
pub(super) struct Progress {
    answered: u64,
    stage: Stage,
}

#[derive(Default)]
enum Stage {
    #[default]
    BetweenRequests,
    Serving,
    Answering,
}

impl Progress {
    pub(super) fn begin_request(&mut self) {
        self.stage = Stage::Serving;
    }

    pub(super) fn begin_answer(&mut self) {
        self.stage = Stage::Answering;
    }

    pub(super) fn finish_answer(&mut self) {
        self.stage = Stage::BetweenRequests;
        self.answered += 1;
    }

    /// `unconsumed` bytes are left of the client's current frame. Returns `None` within an answer,
    /// where a notice would be read as a part of it.
    pub(super) fn requests_run(&self, unconsumed: usize) -> Option<u64> {
        match self.stage {
            Stage::BetweenRequests => Some(self.answered),
            // A session consumes a request's last byte before it runs the request itself, or as it
            // sends that byte to the broker, with no await between the two.
            Stage::Serving => Some(self.answered + u64::from(unconsumed == 0)),
            Stage::Answering => None,
        }
    }
}
