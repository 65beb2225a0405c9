//! Executes transactions with op-revm under Karst, as a reference for Drover's rule set. Reads one case per line of standard
//! input, and writes one outcome per line. Both are JSON, as `../op-revm.e2e.test.ts` uses them.
use op_revm::{
    DefaultOp, OpBuilder, OpSpecId, OpTransaction,
    revm::{
        Context, DatabaseRef, ExecuteEvm,
        bytecode::Bytecode,
        context::{BlockEnv, CfgEnv, TxEnv},
        context_interface::{
            block::BlobExcessGasAndPrice,
            either::Either,
            transaction::{AccessList, SignedAuthorization},
        },
        database::InMemoryDB,
        primitives::{
            Address, B256, Bytes, U256,
            alloy_primitives::{U64, U128},
        },
        state::{AccountInfo, EvmState},
    },
    transaction::deposit::DepositTransactionParts,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, error::Error, io};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Case {
    chain_id: U64,
    header: Header,
    alloc: BTreeMap<Address, Account>,
    transaction: Transaction,
    raw: Bytes,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Header {
    number: U256,
    timestamp: U256,
    miner: Address,
    gas_limit: U64,
    base_fee_per_gas: U64,
    mix_hash: B256,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Account {
    balance: U256,
    nonce: U64,
    code: Bytes,
    storage: BTreeMap<U256, U256>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Transaction {
    r#type: U64,
    from: Address,
    to: Option<Address>,
    nonce: U64,
    gas: U64,
    value: U256,
    input: Bytes,
    max_fee_per_gas: U128,
    max_priority_fee_per_gas: Option<U128>,
    access_list: AccessList,
    authorization_list: Vec<SignedAuthorization>,
    source_hash: B256,
    mint: Option<U128>,
    is_system_tx: bool,
}

fn main() -> Result<(), Box<dyn Error>> {
    for line in io::stdin().lines() {
        println!("{}", execute(serde_json::from_str(&line?)?));
    }
    Ok(())
}

fn execute(Case { chain_id, header, alloc, transaction: tx, raw }: Case) -> Value {
    let mut state = InMemoryDB::default();
    for (address, Account { balance, nonce, code, storage }) in alloc {
        let info = AccountInfo { balance, nonce: nonce.to(), ..AccountInfo::default() };
        state.insert_account_info(address, info.with_code(Bytecode::new_raw(code)));
        let Ok(()) = state.replace_account_storage(address, storage.into_iter().collect());
    }
    let block = BlockEnv {
        number: header.number,
        timestamp: header.timestamp,
        beneficiary: header.miner,
        gas_limit: header.gas_limit.to(),
        basefee: header.base_fee_per_gas.to(),
        prevrandao: Some(header.mix_hash),
        blob_excess_gas_and_price: Some(BlobExcessGasAndPrice { excess_blob_gas: 0, blob_gasprice: 1 }),
        ..BlockEnv::default()
    };
    let base = TxEnv {
        tx_type: tx.r#type.to(),
        caller: tx.from,
        kind: tx.to.into(),
        nonce: tx.nonce.to(),
        gas_limit: tx.gas.to(),
        value: tx.value,
        data: tx.input,
        gas_price: tx.max_fee_per_gas.to(),
        gas_priority_fee: tx.max_priority_fee_per_gas.map(|fee| fee.to()),
        chain_id: Some(chain_id.to()),
        access_list: tx.access_list,
        authorization_list: tx.authorization_list.into_iter().map(Either::Left).collect(),
        ..TxEnv::default()
    };
    let deposit = DepositTransactionParts::new(tx.source_hash, tx.mint.map(|mint| mint.to()), tx.is_system_tx);
    let mut config = CfgEnv::new_with_spec(OpSpecId::KARST).with_chain_id(chain_id.to());
    // op-revm accepts a deposit above the gas cap, but withholds the excess from its code. op-reth lifts the cap, like this.
    config.tx_gas_limit_cap = (!tx.source_hash.is_zero()).then_some(u64::MAX);
    let mut evm = Context::op().with_db(state.clone()).with_block(block).with_cfg(config).build_op();
    let Ok(executed) = evm.transact(OpTransaction { base, enveloped_tx: Some(raw), deposit }) else {
        return json!({ "status": "invalid" });
    };
    let result = executed.result;
    json!({
        "status": if result.is_success() { "success" } else if result.is_halt() { "halt" } else { "revert" },
        "gasUsed": result.tx_gas_used(),
        "output": result.output().cloned().unwrap_or_default(),
        "logs": result.logs(),
        "changes": changes(&state, executed.state),
    })
}

/// Returns the new value of everything that differs from `before`. An account that does not exist has zeros.
fn changes(before: &InMemoryDB, after: EvmState) -> BTreeMap<String, Value> {
    let mut changes = BTreeMap::new();
    for (address, account) in after.into_iter().filter(|(_, account)| account.is_touched()) {
        let Ok(old) = before.basic_ref(address).map(Option::unwrap_or_default);
        let (new, slots) = if account.is_selfdestructed() { Default::default() } else { (account.info, account.storage) };
        let mut compare = |field: String, old: U256, new: U256| {
            if old != new {
                changes.insert(format!("{address:#x} {field}"), json!(new));
            }
        };
        compare("balance".into(), old.balance, new.balance);
        compare("nonce".into(), U256::from(old.nonce), U256::from(new.nonce));
        compare("codeHash".into(), old.code_hash.into(), new.code_hash.into());
        for (key, slot) in slots {
            compare(format!("{key:#x}"), slot.original_value, slot.present_value);
        }
    }
    changes
}
