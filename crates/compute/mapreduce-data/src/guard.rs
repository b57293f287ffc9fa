//! Turns panics in user code, or in a library reading a damaged file, into task failures.

use std::any::Any;
#[cfg(feature = "parquet")]
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::error::UserError;

/// Calls user code and catches panics. After one, any shared state is discarded with the task.
pub(crate) fn call<T>(user: impl FnOnce() -> Result<T, UserError>) -> Result<T, UserError> {
    catch_unwind(AssertUnwindSafe(user))
        .unwrap_or_else(|payload| Err(UserError::Panicked(text_of(&*payload))))
}

/// Calls a library that panics on some files. The panic message becomes the error, and is not
/// printed.
#[cfg(feature = "parquet")]
pub(crate) fn quietly<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    thread_local! {
        static QUIET: Cell<bool> = const { Cell::new(false) };
    }
    static HOOK: std::sync::Once = std::sync::Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !QUIET.get() {
                before(panic);
            }
        }));
    });
    let before = QUIET.replace(true);
    let result = catch_unwind(AssertUnwindSafe(call));
    QUIET.set(before);
    result.map_err(|payload| text_of(&*payload))
}

fn text_of(payload: &(dyn Any + Send)) -> String {
    if let Some(text) = payload.downcast_ref::<&str>() {
        return (*text).to_owned();
    }
    let text = payload.downcast_ref::<String>();
    text.cloned().unwrap_or_else(|| "without a message".to_owned())
}
