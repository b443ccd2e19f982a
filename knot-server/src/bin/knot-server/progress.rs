//! Shows on stderr what a slow command is doing. A command that ends within a second shows nothing.

use std::{
    cell::RefCell,
    pin::pin,
    rc::Rc,
    time::{Duration, Instant},
};

use tokio::time::timeout;

const INTERVAL: Duration = Duration::from_secs(1);
/// A step that lasts is repeated after this many intervals.
const REPEAT: u32 = 10;

/// Runs `work`, which gets a function to name its current step.
pub(crate) async fn show<F: Future>(
    first: &str,
    work: impl FnOnce(Box<dyn Fn(&str)>) -> F,
) -> F::Output {
    let (began, step) = (Instant::now(), Rc::new(RefCell::new(first.to_owned())));
    let current = Rc::clone(&step);
    let mut work = pin!(work(Box::new(move |name| drop(current.replace(name.to_owned())))));
    let mut shown = (String::new(), began);
    loop {
        if let Ok(output) = timeout(INTERVAL, &mut work).await {
            return output;
        }
        if *step.borrow() != shown.0 || shown.1.elapsed() >= REPEAT * INTERVAL {
            shown = (step.borrow().clone(), Instant::now());
            eprintln!("{:4} s  {}", began.elapsed().as_secs(), shown.0);
        }
    }
}
