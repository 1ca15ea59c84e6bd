//! Events: one for every transition and every step, for `kubectl describe`. Each text is told, and
//! one that comes again is counted. Of many that are similar, the first few are told one by one,
//! and the others by one Event with their number: on the object, or where many objects of one
//! cluster do the same, on the cluster.

use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::{self, EventSeries};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::runtime::events::{Event, EventType};
use kube::{Api, Resource};
use rivven_fsm::{ConditionType, Decision, Phase, Reason};
use serde_json::json;
use tokio::time::Instant;
use tracing::warn;

use super::event_correlator::{Recorded, Similar, Sum, Text, Written};
use super::executor::Executor;
use crate::errors::cause;

/// The API server's limit on the note of an event, in bytes.
const NOTE_LIMIT: usize = 1024;
/// So many objects of one cluster tell the similar one by one.
const FEW_OBJECTS: u32 = 10;
/// So many different texts of one object are told one by one: more than a new cluster has objects.
const FEW_TEXTS: u32 = 25;
/// How often the Event that tells of many is renewed.
const RENEWED: Duration = Duration::from_secs(5);

impl Executor {
    /// Tells of a change of phase. An Event that cannot be written is logged: it must never hold up
    /// what it tells of.
    ///
    /// `among`: what many objects such as this one have in common.
    pub async fn transition_event<K, S>(
        &self,
        object: &K,
        among: Option<&ObjectReference>,
        from: Option<Phase>,
        decision: &Decision<S>,
    ) where
        K: Resource<DynamicType = ()>,
    {
        let stalled = decision
            .unfinished()
            .is_some_and(|unfinished| unfinished.kind == ConditionType::Stalled);
        let type_ = if decision.phase == Phase::Degraded || stalled {
            EventType::Warning
        } else {
            EventType::Normal
        };
        let from = from.map_or("new", Phase::as_str);
        let note = format!("{from} -> {}: {}", decision.phase, decision.message);
        self.tell(
            object,
            among,
            event(
                type_,
                decision.reason.as_str(),
                decision.phase.as_str(),
                note,
            ),
        )
        .await;
    }

    /// Tells of one step, done or failed.
    pub async fn step_event<K>(
        &self,
        object: &K,
        among: Option<&ObjectReference>,
        step: &'static str,
        outcome: Result<String, String>,
    ) where
        K: Resource<DynamicType = ()>,
    {
        let event = match outcome {
            Ok(note) => event(EventType::Normal, step, step, note),
            Err(note) => event(EventType::Warning, "StepFailed", step, note),
        };
        self.tell(object, among, event).await;
    }

    /// Tells what a person has to know that no phase tells.
    pub async fn warning_event<K>(
        &self,
        object: &K,
        action: &'static str,
        reason: Reason,
        note: String,
    ) where
        K: Resource<DynamicType = ()>,
    {
        let warning = event(EventType::Warning, reason.as_str(), action, note);
        self.tell(object, None, warning).await;
    }

    async fn tell<K>(&self, object: &K, among: Option<&ObjectReference>, event: Event)
    where
        K: Resource<DynamicType = ()>,
    {
        if self.ensure_leader().is_err() {
            return;
        }
        let about = object.object_ref(&());
        // Trouble is told on the object itself.
        let many = among.filter(|_| event.type_ == EventType::Normal);
        let among = many.unwrap_or(&about);
        let similar = Similar {
            among: uid(among),
            reason: event.reason.clone(),
            action: event.action.clone(),
            few: if many.is_some() {
                FEW_OBJECTS
            } else {
                FEW_TEXTS
            },
        };
        let text = Text {
            of: uid(&about),
            note: event.note.clone().unwrap_or_default(),
        };
        let written = self.correlator.lock().add(&similar, &text, Instant::now());
        let recorded = match written {
            Written::Together => return,
            Written::TogetherSoon => {
                // Not here: the object has other things to wait for.
                tokio::spawn(self.clone().tell_together(among.clone(), similar, event));
                return;
            }
            Written::Alone => self.create_event(&about, event, None).await,
            Written::Again(Recorded { event: name, count }) => {
                self.renew_event(&about, &name, series(count)).await
            }
        };
        match recorded {
            Ok(event) => self.correlator.lock().recorded(&similar, text, event),
            Err(error) => {
                self.correlator.lock().lost(&similar, &text);
                unwritten(&error, &similar.reason);
            }
        }
    }

    /// Tells, when some more may have come, how many there are.
    async fn tell_together(self, among: ObjectReference, similar: Similar, last: Event) {
        tokio::time::sleep(RENEWED).await;
        let sum = self.correlator.lock().sum(&similar);
        let Some(Sum { count, event }) = sum else {
            return;
        };
        if self.ensure_leader().is_err() {
            return;
        }
        let written = if let Some(name) = event {
            self.renew_event(&among, &name, series(count)).await
        } else {
            // In the words of Kubernetes' own components.
            let note = last
                .note
                .as_ref()
                .map(|note| shortened(format!("(combined from similar events): {note}")));
            self.create_event(&among, Event { note, ..last }, Some(series(count)))
                .await
        };
        match written {
            Ok(name) => self.correlator.lock().written(&similar, name),
            Err(error) => unwritten(&error, &similar.reason),
        }
    }

    /// Gives the name of the new Event.
    async fn create_event(
        &self,
        about: &ObjectReference,
        Event {
            type_,
            reason,
            note,
            action,
            secondary,
        }: Event,
        series: Option<EventSeries>,
    ) -> Result<String, kube::Error> {
        let now = Timestamp::now();
        let name = format!(
            "{}.{:x}",
            about.name.as_deref().unwrap_or_default(),
            now.as_nanosecond()
        );
        let reporter = &self.reporter;
        let event = v1::Event {
            metadata: ObjectMeta {
                name: Some(name.clone()),
                namespace: about.namespace.clone(),
                ..ObjectMeta::default()
            },
            event_time: Some(MicroTime(now)),
            type_: Some(
                if type_ == EventType::Normal {
                    "Normal"
                } else {
                    "Warning"
                }
                .to_owned(),
            ),
            reason: Some(reason),
            action: Some(action),
            note,
            regarding: Some(about.clone()),
            related: secondary,
            reporting_instance: Some(
                reporter
                    .instance
                    .clone()
                    .unwrap_or_else(|| reporter.controller.clone()),
            ),
            reporting_controller: Some(reporter.controller.clone()),
            series,
            ..v1::Event::default()
        };
        self.events_of(about)
            .create(&PostParams::default(), &event)
            .await?;
        Ok(name)
    }

    /// Counts an Event once more. Nothing else of it may change.
    async fn renew_event(
        &self,
        about: &ObjectReference,
        name: &str,
        series: EventSeries,
    ) -> Result<String, kube::Error> {
        let patch = Patch::Merge(json!({ "series": series }));
        self.events_of(about)
            .patch(name, &PatchParams::default(), &patch)
            .await?;
        Ok(name.to_owned())
    }

    fn events_of(&self, about: &ObjectReference) -> Api<v1::Event> {
        Api::namespaced(
            self.client.clone(),
            about.namespace.as_deref().unwrap_or_default(),
        )
    }
}

fn uid(of: &ObjectReference) -> String {
    of.uid.clone().unwrap_or_default()
}

fn series(count: u32) -> EventSeries {
    EventSeries {
        count: i32::try_from(count).unwrap_or(i32::MAX),
        last_observed_time: MicroTime(Timestamp::now()),
    }
}

fn event(type_: EventType, reason: &str, action: &str, note: String) -> Event {
    Event {
        type_,
        reason: reason.to_owned(),
        note: Some(shortened(note)),
        action: action.to_owned(),
        secondary: None,
    }
}

fn unwritten(error: &kube::Error, reason: &str) {
    warn!(
        error = cause(error),
        reason, "an event could not be written"
    );
}

fn shortened(mut note: String) -> String {
    if note.len() > NOTE_LIMIT {
        let mut end = NOTE_LIMIT - '…'.len_utf8();
        while !note.is_char_boundary(end) {
            end -= 1;
        }
        note.truncate(end);
        note.push('…');
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_note_is_cut_at_a_character_and_within_the_limit() {
        let note = shortened("ä".repeat(NOTE_LIMIT));
        assert!(note.len() <= NOTE_LIMIT);
        assert!(note.ends_with('…'));
        assert_eq!(shortened("short".to_owned()), "short");
    }
}
