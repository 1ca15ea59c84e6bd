//! The state of an archive that is offered after a loss. Times are seconds.

use chrono::{DateTime, Duration, Utc};
use rivven_fsm::recovery::Losses;

fn at(seconds: i64) -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + Duration::seconds(seconds)
}

fn losses(lost_at: Option<i64>, reported: &[i64], reached_at: i64) -> Losses {
    let mut losses = Losses::default();
    losses.lost_at = lost_at.map(at);
    losses.reported = reported.iter().copied().map(at).collect();
    losses.reached_at = Some(at(reached_at));
    losses
}

#[test]
fn an_empty_broker_is_offered_the_last_state_before_its_loss() {
    // What it shows, the reported losses, when the backup reached a broker, the offered times, and the best one.
    type Case = (&'static str, &'static [i64], i64, &'static [i64], i64);
    let cases: [Case; 6] = [
        ("the backup reports nothing", &[], 60, &[50], 50),
        ("it knows only an earlier loss", &[10], 49, &[50, 10], 50),
        ("it knows a better time", &[10, 40], 50, &[40, 10], 40),
        ("it knows the same time", &[10, 50], 60, &[50, 10], 50),
        (
            "the empty broker was lost too",
            &[40, 70],
            80,
            &[70, 40],
            40,
        ),
        ("its clock is ahead", &[51, 70], 80, &[70, 51], 51),
    ];
    for (case, reported, reached_at, times, best) in cases {
        let mut losses = losses(Some(50), reported, reached_at);
        // An earlier recovery does not end this loss.
        (losses.rebuilt_at, losses.is_on_recovered_volume) = (Some(at(20)), true);
        let times: Vec<_> = times.iter().copied().map(at).collect();
        assert_eq!(losses.times(), times, "{case}");
        assert_eq!(losses.before_open_loss(), Some(at(best)), "{case}");
    }
}

#[test]
fn a_loss_that_only_the_backup_reports_is_open_until_a_recovery() {
    assert_eq!(losses(None, &[], 60).before_open_loss(), None);
    let cases = [
        (None, false, Some(40)),
        (Some(39), false, Some(40)),
        (Some(40), false, None),
        (None, true, None),
    ];
    for (rebuilt_at, is_on_recovered_volume, best) in cases {
        let mut losses = losses(None, &[10, 40], 60);
        losses.rebuilt_at = rebuilt_at.map(at);
        losses.is_on_recovered_volume = is_on_recovered_volume;
        assert_eq!(losses.before_open_loss(), best.map(at), "{losses:?}");
    }
}
