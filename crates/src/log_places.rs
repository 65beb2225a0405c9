//! Numbers the logs that instructions make, those of reverted frames too. geth's eth_simulateV1 counts log indexes so.
//! A watcher (watch.rs) sees the same, but makes a token transfer half as dear again.
use crate::global::{output, Global};

static MADE: Global<u32> = Global::new(0);
/// One for each log of the journal. Those of a reverted frame stay until later logs take their places.
static NUMBERS: Global<Vec<u32>> = Global::new(Vec::new());

/// Before each run.
pub fn restart() {
    *MADE.get() = 0;
    NUMBERS.get().clear();
}

/// After a log was made. The journal now has `kept` logs.
pub fn note(kept: usize) {
    let (made, numbers) = (MADE.get(), NUMBERS.get());
    numbers.resize(kept.saturating_sub(1), 0);
    numbers.push(*made);
    *made += 1;
}

/// Of the last run, which has kept this many logs: logs made u32 | kept × number u32, as the output.
#[no_mangle]
pub extern "C" fn log_places(kept: usize) {
    let out = output();
    out.extend_from_slice(&MADE.get().to_le_bytes());
    for number in NUMBERS.get().iter().take(kept) {
        out.extend_from_slice(&number.to_le_bytes());
    }
}
