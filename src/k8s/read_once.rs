//! Remembers what the API server has answered, until a reconcile has decided.
//!
//! A live read observes three times, and no cache has the objects that are missing or that are not watched.

use std::cell::RefCell;
use std::collections::HashMap;

/// A larger answer is not kept, because a connect can refer to many large Secrets.
const MAX_BYTES: usize = 64 << 10;

tokio::task_local! {
    /// The answers by kind, namespace and name. `None`: the object does not exist.
    static ANSWERS: RefCell<HashMap<[String; 3], Option<String>>>;
}

/// Runs the `observations` of one decision, which then ask for each object once.
pub(crate) async fn during<T>(observations: impl Future<Output = T>) -> T {
    ANSWERS.scope(RefCell::default(), observations).await
}

/// Runs the `read` of an object, unless its answer is known. Outside of [`during`], it always runs.
pub(super) async fn answer<E>(
    kind_namespace_name: [&str; 3],
    read: impl Future<Output = Result<Option<String>, E>>,
) -> Result<Option<String>, E> {
    let key = kind_namespace_name.map(str::to_owned);
    if let Ok(Some(known)) = ANSWERS.try_with(|it| it.borrow().get(&key).cloned()) {
        return Ok(known);
    }
    let found = read.await?;
    if found.as_ref().is_none_or(|it| it.len() <= MAX_BYTES) {
        let _ = ANSWERS.try_with(|it| it.borrow_mut().insert(key, found.clone()));
    }
    Ok(found)
}
