//! What `rivven-backup` reports.

pub mod exit;
mod missed;
mod owner;
mod progress;
mod read_back;
mod restored;
mod saved;
mod times;

pub use missed::{DAMAGE_ID_PREFIX, EFFECTS_OF_GAPS, Missed, damage_annotation, damage_id};
pub use owner::Owner;
pub use progress::{FollowerStatus, Progress};
pub use read_back::ReadBack;
pub use restored::{Compared, Lost, RestoredRecords, RestoredVolume};
pub use saved::{Refusal, Saved, Shortfalls, Times};
pub use times::{LossTimes, point_name, point_time};
