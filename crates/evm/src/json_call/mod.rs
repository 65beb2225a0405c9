//! Runs an `eth_call` from the text of its request, so that the *host*, the TypeScript code that embeds this EVM, decodes
//! neither its JSON nor its hex (docs/internals/fast-calls.md). Its counterpart in the host is
//! `src/ethereum/revm/json-call.ts`.
//!
//! Only a strict subset of valid requests is accepted, and no error is ever produced here. Any other request is *declined*: it
//! takes the host's general path, which is the only one that has geth's error messages.
mod request;
mod text;

use crate::{
    execute::start_call,
    instance::{input, instance, output},
    rules::FeeMode,
    tracer::TraceOptions,
};
use request::{CallObject, Request};
use revm::{
    context::TxEnv,
    primitives::{Address, Bytes, TxKind, U256, hardfork::SpecId},
};
use text::{Text, decode_address, decode_bytes, decode_quantity};

/// How many numbers `scan` writes for each call: one flag, and the start and end of five ranges.
const CALL_NUMBERS: usize = 11;

/// A flag of `call_json`: run the call without its fees, as a portable call does. The host checks the fees itself.
const IGNORES_FEES: u32 = 1;
/// A flag of `call_json`: the block has no base fee, so a call cannot have the fees of EIP-1559.
const LEGACY_FEES: u32 = 2;

/// An upper bound on the gas that any fork requires for a transaction and for each byte of its input (EIP-7976). A call with a
/// lower gas limit is declined, so that the host checks it exactly.
const FLOOR_GAS: u64 = 21_000;
const FLOOR_GAS_PER_BYTE: u64 = 64;

/// Finds the calls in a body, which is one request or a batch, without decoding their hex. Returns their number, or `None` if
/// any request is declined or if `out` is too short. A body that is accepted is valid JSON.
///
/// For each call, `out` gets whether it has fees, and the start and end of five parts: the request, its id, its block,
/// its call object, and the hex digits of its input. An absent part is empty.
pub fn scan(body: &[u8], out: &mut [u32]) -> Option<usize> {
    let mut entries = out.chunks_exact_mut(CALL_NUMBERS);
    let mut count = 0;
    let mut scan_request = |text: &mut Text| {
        let request = Request::parse(text)?;
        let entry = entries.next()?;

        entry[0] = request.call.has_fees().into();
        let parts = [request.text, request.id, request.block, request.call.text, request.call.input_digits()];
        for (range, part) in entry[1..].chunks_exact_mut(2).zip(parts) {
            let start = if part.is_empty() { 0 } else { part.as_ptr().addr() - body.as_ptr().addr() };
            range.copy_from_slice(&[start.try_into().ok()?, (start + part.len()).try_into().ok()?]);
        }

        count += 1;
        Some(())
    };

    let text = &mut Text(body);
    if text.peek()? == b'[' {
        text.list(&mut scan_request)?;
    } else {
        scan_request(text)?;
    }

    // Accept the body only if nothing but whitespace follows.
    text.peek().is_none().then_some(count)
}

/// Runs the `eth_call` request in the input buffer with at most `gas_max` gas, at the block that the host has last set. The
/// output, the result and `id` are those of `call` in execute.rs. If the request is declined, the output buffer is left empty.
pub(crate) fn call_json(length: usize, gas_max: u64, flags: u32, id: u32) -> usize {
    let request = Request::parse(&mut Text(input(length)));
    let Some(transaction) = request.and_then(|request| to_transaction(&request.call, gas_max, flags)) else {
        output().clear();
        return 0;
    };
    start_call(transaction, FeeMode::Gas, TraceOptions { kinds: 0, steps_bytes_max: 0.0 }, id)
}

/// Builds the transaction of a call, or returns `None` to decline it. Follows `messageFrom` and `transactionFrom` in
/// `src/ethereum/evm/message.ts`, except that the check of the sender's funds is left to revm.
fn to_transaction(call: &CallObject, gas_max: u64, flags: u32) -> Option<TxEnv> {
    let environment = instance().environment.get().as_ref()?;
    let chain_id = environment.cfg.chain_id;
    let is_london = environment.cfg.spec.is_enabled_in(SpecId::LONDON);

    // Check the fields that do not affect the run.
    optional::<u64>(call.nonce, decode_quantity)?;
    let is_own_chain = optional::<u64>(call.chain_id, decode_quantity)?.is_none_or(|given| given == chain_id);
    if !is_own_chain || (call.has_access_list && !is_london) {
        return None;
    }

    let data = decode_input(call)?;
    let gas_limit = optional(call.gas, decode_quantity)?.unwrap_or(gas_max).min(gas_max);
    if gas_limit < FLOOR_GAS + FLOOR_GAS_PER_BYTE * data.len() as u64 {
        return None;
    }

    let base_fee = (is_london && flags & LEGACY_FEES == 0).then_some(environment.block.basefee);
    let fees = decode_fees(call, base_fee)?;
    let (fee_cap, tip) = if flags & IGNORES_FEES == 0 { fees } else { (0, 0) };

    Some(TxEnv {
        tx_type: if is_london { 2 } else { 0 },
        caller: optional::<Address>(call.from, decode_address)?.unwrap_or_default(),
        kind: TxKind::Call(decode_address(call.to?)?),
        gas_limit,
        gas_price: fee_cap,
        gas_priority_fee: is_london.then_some(tip),
        value: optional::<U256>(call.value, decode_quantity)?.unwrap_or_default(),
        data,
        chain_id: Some(chain_id),
        ..Default::default()
    })
}

/// Decodes the call's input. Some libraries send it as both `input` and its older name, `data`, which must then be equal.
fn decode_input(call: &CallObject) -> Option<Bytes> {
    if call.input.zip(call.data).is_some_and(|(input, data)| input != data) {
        return None;
    }
    Some(optional(call.input.or(call.data), decode_bytes)?.unwrap_or_default())
}

/// Returns the fee cap and the tip, which are both 0 for a call without fees. Declines fees that geth rejects.
fn decode_fees(call: &CallObject, base_fee: Option<u64>) -> Option<(u128, u128)> {
    let gas_price = optional(call.gas_price, decode_quantity)?;
    let max_fee = optional(call.max_fee, decode_quantity)?;
    let max_tip = optional(call.max_tip, decode_quantity)?;

    let is_dynamic = max_fee.or(max_tip).is_some();
    if is_dynamic && (gas_price.is_some() || base_fee.is_none()) {
        return None;
    }

    let fee_cap = gas_price.or(max_fee).unwrap_or(0);
    let tip = gas_price.or(max_tip).unwrap_or(0);
    let covers_base_fee = fee_cap == 0 || fee_cap >= base_fee.unwrap_or(0).into();
    (tip <= fee_cap && covers_base_fee).then_some((fee_cap, tip))
}

/// Decodes a field that may be absent. Returns `Some(None)` if it is absent, and `None` if it is invalid.
fn optional<T>(field: Option<&[u8]>, decode: fn(&[u8]) -> Option<T>) -> Option<Option<T>> {
    field.map_or(Some(None), |text| decode(text).map(Some))
}
