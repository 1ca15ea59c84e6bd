//! Calls the released methods that cannot be named without arguments. Nothing here runs.
#![allow(dead_code, unused_must_use, reason = "compiling them is the test")]

use std::iter::empty;

use k8s_openapi::api::core::v1::Pod;
use rivven_fsm::cluster::{Observation, Partitions, Plan};
use rivven_fsm::retention::Enforcement;
use rivven_fsm::{Cause, Decision};
use rivven_operator::broker::{Brokers, Error, Login, Tls};
use rivven_operator::controllers::Context;
use rivven_operator::execute::Executor;
use rivven_operator::observe::caches::{progress::Progress, shallow::Shallow};
use rivven_operator::observe::{Cache, Kubelets, Observer, RecordedStatus};
use rivven_operator::process::{
    health::Health, leader::Elector, lease::KubeLease, metrics::Metrics, shutdown::Stop,
};

fn any<T>() -> T {
    unreachable!()
}

fn fsm() {
    Decision::<()>::toward(any(), any(), any(), any(), "");
    Decision::<()>::standing(any(), any(), any(), any(), "");
    Decision::with_steps(any(), [()]);
    Decision::<()>::failed(any(), any(), any(), any(), "");
    Decision::<()>::with_condition(any(), any(), true, any(), "");
    Cause::new(any(), "");
    Observation::desired_brokers_without(any(), |_| true);
    Partitions::matching(any(), |_| true);
    Plan::act(any(), any(), "");
    Plan::act_all(any(), any(), "");
    Plan::wait(any(), "", any());
    Plan::wait_for_brokers(any(), "");
    Plan::needs_person(any(), "");
    Enforcement::tell::<()>(any(), any());
}

fn operator() {
    Brokers::ask_anew(any(), empty());
    Brokers::forget(any(), "", |_| true);
    Brokers::forget_workers(any(), "", |_| true);
    Brokers::partitions(any(), any(), "", any(), |_| None);
    Error::refused("");
    Login::new("", "");
    Tls::unavailable("");
    Context::with_clock(any(), any);
    Executor::tell_transition::<Pod, ()>(any(), any(), any(), any(), any());
    Executor::tell_step::<Pod>(any(), any(), any(), "", any());
    Executor::tell_warning::<Pod>(any(), any(), "", any(), any());
    Executor::write_status::<Pod>(any(), any(), &(), &());
    Observer::newest::<Pod>(any(), any());
    Observer::recorded_status::<Pod>(any(), any());
    Cache::<Pod>::select(any(), "", |_| true);
    Cache::<Pod>::select_all(any(), |_| true);
    Kubelets::new(any(), any(), empty());
    Kubelets::mapped(any(), any(), empty(), |_| any());
    RecordedStatus::stand_in::<Pod>(any());
    Shallow::read::<Pod>(any());
    Progress::one_more::<Pod>(any(), any());
    Progress::unread::<Pod>(any());
    Progress::unread_in::<Pod>(any(), "");
    Health::register(any(), "", any());
    Elector::<KubeLease>::at_once_if(any(), any);
    Elector::<KubeLease>::run(any(), async {});
    Metrics::object::<()>(any(), any(), "", "", any());
    Metrics::blind(any(), empty());
    Stop::drain(any(), any(), async {});
}
