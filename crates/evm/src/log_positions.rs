//! Numbers the logs that instructions emit, including those in reverted frames, because geth's eth_simulateV1 derives
//! `logIndex` from that count. The tracer (tracer.rs) has the same data, but makes a token transfer 50 % slower.
use crate::global::{output, Global};

static EMITTED: Global<u32> = Global::new(0);
/// The position of each log in the journal. Entries of a reverted frame remain until later logs overwrite them.
static POSITIONS: Global<Vec<u32>> = Global::new(Vec::new());

/// Resets the counter before an execution.
pub fn reset() {
    *EMITTED.get() = 0;
    POSITIONS.get().clear();
}

/// Records an emitted log. `retained` is the number of logs now in the journal.
pub fn record(retained: usize) {
    let (emitted, positions) = (EMITTED.get(), POSITIONS.get());
    positions.resize(retained.saturating_sub(1), 0);
    positions.push(*emitted);
    *emitted += 1;
}

/// Writes the positions of the last execution's `retained` logs to the output buffer.
/// Layout: logs emitted u32 | retained × position u32.
#[no_mangle]
pub extern "C" fn log_positions(retained: usize) {
    let out = output();
    out.extend_from_slice(&EMITTED.get().to_le_bytes());
    for position in POSITIONS.get().iter().take(retained) {
        out.extend_from_slice(&position.to_le_bytes());
    }
}
