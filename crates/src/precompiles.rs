//! The fork's precompiles, and what an embedder puts in their place: one that answers at another address, or ordinary code.
use crate::{codec::PrecompileChange, global::Global, host};
use revm::{
    context_interface::{
        either::Either,
        transaction::{RecoveredAuthority, RecoveredAuthorization, SignedAuthorization},
        Cfg, ContextTr, JournalTr, LocalContextTr,
    },
    handler::{precompile_output_to_interpreter_result, EthPrecompiles, PrecompileProvider},
    interpreter::{CallInputs, InterpreterResult},
    precompile::{self, secp256r1::P256VERIFY, u64_to_address, Precompile, PrecompileHalt, PrecompileOutput},
    primitives::{hardfork::SpecId, Address, AddressSet, U256},
};

/// Why the last precompile that failed did so. revm keeps that of the outermost call alone; traces tell it of each.
pub static REFUSAL: Global<String> = Global::new(String::new());

const ECRECOVER: u16 = 1;
/// A copy: not worth a call of the embedder.
const IDENTITY: u16 = 4;

/// A precompile in which a chain differs from Ethereum at the same fork.
#[derive(Clone, PartialEq)]
pub struct PrecompileRule {
    pub number: u16,
    pub version: Version,
    pub input_bytes_max: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Version {
    Absent,
    Fork,
    Osaka,
    /// P256VERIFY at half of Osaka's price.
    Rip7212,
}

static RIP_7212: Precompile = P256VERIFY;

struct Found {
    precompile: &'static Precompile,
    /// The fork under which the embedder has the same one.
    spec: Option<SpecId>,
    input_bytes_max: usize,
}

pub struct Precompiles {
    fork: EthPrecompiles,
    rules: Vec<PrecompileRule>,
    warm: AddressSet,
    changes: Vec<PrecompileChange>,
}

impl Precompiles {
    pub fn new(spec: SpecId, rules: Vec<PrecompileRule>, changes: Vec<PrecompileChange>) -> Self {
        let fork = EthPrecompiles::new(spec);
        let mut warm = fork.warm_addresses().clone();
        for rule in &rules {
            let address = u64_to_address(rule.number.into());
            match rule.version {
                Version::Absent => warm.remove(&address),
                _ => warm.insert(address),
            };
        }
        Self { fork, rules, warm, changes }
    }
    fn find(&self, address: Address) -> Option<Found> {
        let rule = self.rules.iter().find(|rule| u64_to_address(rule.number.into()) == address);
        let (precompile, spec) = match rule.map_or(Version::Fork, |rule| rule.version) {
            Version::Absent => return None,
            Version::Fork => (self.fork.precompiles.get(&address)?, Some(self.fork.spec)),
            Version::Osaka => (precompile::Precompiles::osaka().get(&address)?, Some(SpecId::OSAKA)),
            Version::Rip7212 => (&RIP_7212, None),
        };
        Some(Found { precompile, spec, input_bytes_max: rule.map_or(usize::MAX, |rule| rule.input_bytes_max) })
    }
    pub fn change(&mut self, changes: Vec<PrecompileChange>) {
        self.changes = changes;
    }
    /// The address under which the fork knows what answers at this one.
    fn known_as(&self, address: Address) -> Option<Address> {
        match self.changes.iter().find(|change| change.at == address) {
            Some(change) => change.runs,
            None => Some(address),
        }
    }
}

impl<CTX: ContextTr> PrecompileProvider<CTX> for Precompiles {
    type Output = InterpreterResult;

    fn set_spec(&mut self, spec: <CTX::Cfg as Cfg>::Spec) -> bool {
        <EthPrecompiles as PrecompileProvider<CTX>>::set_spec(&mut self.fork, spec)
    }

    fn run(&mut self, context: &mut CTX, inputs: &CallInputs) -> Result<Option<InterpreterResult>, String> {
        let known = self.known_as(inputs.bytecode_address);
        let Some(Found { precompile, spec, input_bytes_max }) = known.and_then(|address| self.find(address)) else {
            return Ok(None);
        };
        let [.., high, low] = precompile.address().into_array();
        let number = u16::from_be_bytes([high, low]);
        let output = if inputs.input.len() > input_bytes_max {
            PrecompileOutput::halt(PrecompileHalt::other(format!("input of precompile {number} is too long")), inputs.reservoir)
        } else {
            let input = inputs.input.as_bytes(context);
            match spec.filter(|_| number != IDENTITY).and_then(|spec| host::precompile(spec, number, inputs.gas_limit, &input)) {
                Some((gas_used, bytes)) => PrecompileOutput::new(gas_used, bytes, inputs.reservoir),
                None => precompile.execute(&input, inputs.gas_limit, inputs.reservoir).map_err(|error| error.to_string())?,
            }
        };
        if let Some(reason) = output.halt_reason().filter(|reason| !reason.is_oog()) {
            let text = reason.to_string();
            if context.journal().depth() == 1 {
                context.local_mut().set_precompile_error_context(text.clone());
            }
            *REFUSAL.get() = text;
        }
        Ok(Some(precompile_output_to_interpreter_result(output, inputs.gas_limit)))
    }

    /// The fork's, also where they were moved: as in geth, a move changes what runs and not what is warm.
    fn warm_addresses(&self) -> &AddressSet {
        &self.warm
    }
}

/// Signers that the embedder recovers for one transaction. This happens before the transaction's gas is checked.
const AUTHORITIES_MAX: usize = 64;

type Authorization = Either<SignedAuthorization, RecoveredAuthorization>;

/// Authorizations (EIP-7702) with the signers that the embedder finds. revm recovers or rejects the others.
pub fn with_authorities(list: Vec<SignedAuthorization>) -> Vec<Authorization> {
    list.into_iter()
        .enumerate()
        .map(|(i, one)| if i < AUTHORITIES_MAX { with_authority(one) } else { Either::Left(one) })
        .collect()
}

fn with_authority(signed: SignedAuthorization) -> Authorization {
    if !signed.signature().is_ok_and(|signature| signature.normalize_s().is_none()) {
        return Either::Left(signed);
    }
    let words = [signed.signature_hash().into(), U256::from(27 + signed.y_parity()), signed.r(), signed.s()];
    let input = words.map(|word| word.to_be_bytes::<32>());
    let ran = host::precompile(SpecId::PRAGUE, ECRECOVER, u64::MAX, input.as_flattened());
    let Some(authority) = ran.and_then(|(_, word)| word.last_chunk::<20>().map(Address::from)) else {
        return Either::Left(signed);
    };
    Either::Right(RecoveredAuthorization::new_unchecked(signed.strip_signature(), RecoveredAuthority::Valid(authority)))
}
