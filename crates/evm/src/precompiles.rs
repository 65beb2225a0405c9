//! The precompile provider: the fork's precompiles, adjusted by chain-specific rules and by state overrides that move a
//! precompile or replace it with bytecode. It prefers the native implementations that the *host*, the TypeScript code that
//! embeds this EVM, offers.
use crate::{
    codec::PrecompileOverride, host, instance::instance, instructions::exhaust_fuel, native_contract, rules::pip88_precompile_gas,
};
use revm::{
    context_interface::{
        Cfg, ContextTr, JournalTr, LocalContextTr,
        either::Either,
        transaction::{RecoveredAuthority, RecoveredAuthorization, SignedAuthorization},
    },
    handler::{EthPrecompiles, PrecompileProvider, precompile_output_to_interpreter_result},
    interpreter::{CallInputs, InterpreterResult},
    precompile::{self, Precompile, PrecompileHalt, PrecompileOutput, secp256r1::P256VERIFY, u64_to_address},
    primitives::{Address, AddressSet, U256, hardfork::SpecId},
};

// The numbers of the precompiles, which are their addresses.
pub const ECRECOVER: u16 = 0x01;
pub const IDENTITY: u16 = 0x04;
pub const MODEXP: u16 = 0x05;
pub const BN254_ADD: u16 = 0x06;
pub const BN254_MUL: u16 = 0x07;
pub const BN254_PAIRING: u16 = 0x08;
pub const BLAKE2F: u16 = 0x09;
pub const BLS12_G1_ADD: u16 = 0x0b;
pub const BLS12_G1_MSM: u16 = 0x0c;
pub const BLS12_G2_ADD: u16 = 0x0d;
pub const BLS12_G2_MSM: u16 = 0x0e;
pub const BLS12_PAIRING: u16 = 0x0f;
pub const BLS12_MAP_FP_TO_G1: u16 = 0x10;
pub const BLS12_MAP_FP2_TO_G2: u16 = 0x11;

/// The highest price of a precompile that is too quick to affect a timeout. After a more expensive one, the EVM *polls* the
/// host at the next opportunity, to ask whether it may go on. A cheaper one is covered by the fixed amount that every call
/// instruction counts towards the next poll (`CALL_FUEL` in instructions.rs).
const UNPOLLED_GAS_MAX: u64 = 500;

/// A precompile that differs from Ethereum's at the same fork.
#[derive(Clone, PartialEq)]
pub struct PrecompileRule {
    pub number: u16,
    pub version: Version,
    pub input_bytes_max: usize,
}

/// The implementation of a precompile that a chain uses.
#[derive(Clone, Copy, PartialEq)]
pub enum Version {
    /// The chain has no precompile at this address.
    Absent,
    /// Ethereum's precompile in the current fork.
    Fork,
    /// Ethereum's precompile in Osaka, whatever the current fork.
    Osaka,
    /// P256VERIFY at half of Osaka's price.
    Rip7212,
    /// The fork's precompile at Polygon's price.
    Pip88,
}

static RIP_7212: Precompile = P256VERIFY;

/// A precompile after the chain's rules have been applied.
struct Resolved {
    precompile: &'static Precompile,
    /// The fork in which the host's native code has the same precompile, if any.
    spec: Option<SpecId>,
    input_bytes_max: usize,
    version: Version,
}

pub struct Precompiles {
    fork: EthPrecompiles,
    rules: Vec<PrecompileRule>,
    warm: AddressSet,
    overrides: Vec<PrecompileOverride>,
}

impl Precompiles {
    pub fn new(spec: SpecId, rules: Vec<PrecompileRule>, overrides: Vec<PrecompileOverride>) -> Self {
        let fork = EthPrecompiles::new(spec);
        let mut warm = fork.warm_addresses().clone();
        for rule in &rules {
            let address = u64_to_address(rule.number.into());
            match rule.version {
                Version::Absent => warm.remove(&address),
                _ => warm.insert(address),
            };
        }

        Self { fork, rules, warm, overrides }
    }

    /// Returns the precompile that the chain has at an address, ignoring overrides.
    fn find(&self, address: Address) -> Option<Resolved> {
        let rule = self.rules.iter().find(|rule| u64_to_address(rule.number.into()) == address);
        let version = rule.map_or(Version::Fork, |rule| rule.version);
        let (precompile, spec) = match version {
            Version::Absent => return None,
            Version::Fork | Version::Pip88 => (self.fork.precompiles.get(&address)?, Some(self.fork.spec)),
            Version::Osaka => (precompile::Precompiles::osaka().get(&address)?, Some(SpecId::OSAKA)),
            Version::Rip7212 => (&RIP_7212, None),
        };

        Some(Resolved { precompile, spec, input_bytes_max: rule.map_or(usize::MAX, |rule| rule.input_bytes_max), version })
    }

    pub fn set_overrides(&mut self, overrides: Vec<PrecompileOverride>) {
        self.overrides = overrides;
    }

    /// Applies the overrides. Returns the original address of the precompile that may run at `address`, or `None` if
    /// bytecode replaces it.
    fn resolve_address(&self, address: Address) -> Option<Address> {
        match self.overrides.iter().find(|entry| entry.address == address) {
            Some(entry) => entry.precompile,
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
        let resolved = self.resolve_address(inputs.bytecode_address);
        let Some(Resolved { precompile, spec, input_bytes_max, version }) = resolved.and_then(|address| self.find(address))
        else {
            return if native_contract::is_plain_call(inputs) { native_contract::run(context, inputs) } else { Ok(None) };
        };

        let [.., high, low] = precompile.address().into_array();
        let number = u16::from_be_bytes([high, low]);

        // Check the chain's own price and input limit, if it has any, and then run the precompile.
        let price = match version {
            Version::Pip88 => pip88_precompile_gas(number, &inputs.input.as_bytes(context)),
            _ => None,
        };
        let mut output = if price.is_some_and(|gas| gas > inputs.gas_limit) {
            PrecompileOutput::halt(PrecompileHalt::OutOfGas, inputs.reservoir)
        } else if inputs.input.len() > input_bytes_max {
            PrecompileOutput::halt(PrecompileHalt::other(format!("input of precompile {number} is too long")), inputs.reservoir)
        } else {
            let input = inputs.input.as_bytes(context);
            // Prefer the host's native code, except for the identity precompile, whose copy is cheaper than a call to the host.
            let spec = spec.filter(|_| number != IDENTITY);
            match spec.map(|spec| (spec, host::precompile(spec, number, inputs.gas_limit, &input))) {
                Some((_, Some(Ok((gas_used, bytes))))) => PrecompileOutput::new(gas_used, bytes, inputs.reservoir),
                Some((_, Some(Err(halt)))) => PrecompileOutput::halt(halt, inputs.reservoir),
                #[cfg(not(target_family = "wasm"))]
                Some((spec, None)) => crate::native::run_precompile(spec, number, inputs, &input),
                _ => precompile.execute(&input, inputs.gas_limit, inputs.reservoir).map_err(|error| error.to_string())?,
            }
        };

        // Poll the host soon (`exhaust_fuel`), unless the precompile was cheap. A result without gas does not count as cheap,
        // because it means that the host has refused to run the precompile.
        let was_cheap = output.is_success() && (1..=UNPOLLED_GAS_MAX).contains(&output.gas_used);
        if !was_cheap {
            exhaust_fuel();
        }

        // Charge the chain's own price. As in geth, a call that cannot pay is out of gas even if its input is invalid.
        if let Some(gas) = price.filter(|_| output.halt_reason().is_none()) {
            output.gas_used = gas;
        }
        if output.halt_reason().is_some() && invalid_input_gas(number, &inputs.input.as_bytes(context)) > inputs.gas_limit {
            output = PrecompileOutput::halt(PrecompileHalt::OutOfGas, inputs.reservoir);
        }

        // Keep the error's text, for the outcome of the outermost call and for traces.
        if let Some(reason) = output.halt_reason().filter(|reason| !reason.is_oog()) {
            let text = reason.to_string();
            if context.journal().depth() == 1 {
                context.local_mut().set_precompile_error_context(text.clone());
            }
            *instance().precompile_error.get() = text;
        }

        Ok(Some(precompile_output_to_interpreter_result(output, inputs.gas_limit)))
    }

    /// Returns the precompiles' addresses without overrides. As in geth, moving a precompile does not change which addresses
    /// are warm.
    fn warm_addresses(&self) -> &AddressSet {
        &self.warm
    }
}

/// Returns the price of a precompile whose input may be rejected before the gas is checked, or else 0. geth always
/// charges first, so a call that cannot pay is out of gas whatever its input.
fn invalid_input_gas(number: u16, input: &[u8]) -> u64 {
    use precompile::{bls12_381_const::*, bls12_381_utils::msm_required_gas, bn254};
    let bytes = input.len();
    match number {
        MODEXP => modexp_gas(input),
        BN254_PAIRING => {
            bn254::pair::ISTANBUL_PAIR_BASE + bn254::pair::ISTANBUL_PAIR_PER_POINT * (bytes / bn254::PAIR_ELEMENT_LEN) as u64
        }
        BLS12_G1_MSM => msm_required_gas(bytes / G1_MSM_INPUT_LENGTH, &DISCOUNT_TABLE_G1_MSM, G1_MSM_BASE_GAS_FEE),
        BLS12_G2_MSM => msm_required_gas(bytes / G2_MSM_INPUT_LENGTH, &DISCOUNT_TABLE_G2_MSM, G2_MSM_BASE_GAS_FEE),
        BLS12_PAIRING => PAIRING_OFFSET_BASE + PAIRING_MULTIPLIER_BASE * (bytes / PAIRING_INPUT_LENGTH) as u64,
        _ => 0,
    }
}

/// Returns the price of MODEXP in Osaka (EIP-7883). It serves for earlier forks too, because there revm rejects only lengths
/// that no call can pay for.
fn modexp_gas(input: &[u8]) -> u64 {
    use precompile::{modexp::osaka_gas_calc, utilities::right_pad_with_offset};
    let word_at = |offset: u64| right_pad_with_offset::<32>(input, offset.try_into().unwrap_or(usize::MAX));
    let length_at = |offset: u64| U256::from_be_bytes(*word_at(offset)).saturating_to::<u64>();

    // The input begins with three lengths of 32 bytes, which the base and the exponent follow.
    let base_length = length_at(0);
    let exponent_length = length_at(32);
    let modulus_length = length_at(64);
    let exponent_head = U256::from_be_slice(&word_at(base_length.saturating_add(96))[..exponent_length.min(32) as usize]);

    osaka_gas_calc(base_length, exponent_length, modulus_length, &exponent_head)
}

/// The most authorities that the host recovers for one transaction. Recovery happens before the transaction's gas is
/// checked, so it needs its own bound.
const AUTHORITIES_MAX: usize = 64;

type Authorization = Either<SignedAuthorization, RecoveredAuthorization>;

/// Recovers the authorities of EIP-7702 authorizations with the host's native code. Any authorization that is not recovered
/// here is left for revm to recover or reject.
pub fn with_authorities(list: Vec<SignedAuthorization>) -> Vec<Authorization> {
    list.into_iter()
        .enumerate()
        .map(|(i, signed)| if i < AUTHORITIES_MAX { with_authority(signed) } else { Either::Left(signed) })
        .collect()
}

/// Recovers one authority with the ECRECOVER precompile. Returns the authorization unchanged if that is not possible.
fn with_authority(signed: SignedAuthorization) -> Authorization {
    // Leave a signature with a high s to revm, because ECRECOVER accepts it and EIP-7702 does not.
    let has_low_s = signed.signature().is_ok_and(|signature| signature.normalize_s().is_none());
    if !has_low_s {
        return Either::Left(signed);
    }

    let words = [signed.signature_hash().into(), U256::from(27 + signed.y_parity()), signed.r(), signed.s()];
    let input = words.map(|word| word.to_be_bytes::<32>());
    let recovered = host::precompile(SpecId::PRAGUE, ECRECOVER, u64::MAX, input.as_flattened()).and_then(Result::ok);
    let Some(authority) = recovered.and_then(|(_, word)| word.last_chunk::<20>().map(Address::from)) else {
        return Either::Left(signed);
    };

    Either::Right(RecoveredAuthorization::new_unchecked(signed.strip_signature(), RecoveredAuthority::Valid(authority)))
}
