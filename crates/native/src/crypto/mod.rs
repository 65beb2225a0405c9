//! Replaces those of revm's cryptographic backends that are slower than geth's (`npm run bench -- precompiles`). revm still
//! parses the input and charges the gas. Every backend detects at run time which processor instructions it can use.
mod bignum;
#[cfg(target_arch = "x86_64")]
mod bn254;
mod modexp;

use revm_precompile::{
    Crypto, DefaultCrypto, PrecompileHalt,
    bls12_381::{G1PointScalar, G2PointScalar},
    install_crypto,
    primitives::{U256, uint},
};

const BLS12_381_ORDER: U256 = uint!(0x73eda753299d7d483339d80809a1d80553bda402fffe5bfeffffffff00000001_U256);

#[napi_derive::module_init]
fn install() {
    aws_lc_sys::init();
    install_crypto(Backends);
}

#[derive(Debug)]
struct Backends;

impl Crypto for Backends {
    /// Hashes with AWS-LC, which, unlike revm's default, also has assembly for processors without the SHA extensions.
    fn sha256(&self, input: &[u8]) -> [u8; 32] {
        let mut hash = [0; 32];
        // SAFETY: the function reads the input and writes 32 bytes.
        unsafe { aws_lc_sys::SHA256(input.as_ptr(), input.len(), hash.as_mut_ptr()) };
        hash
    }

    fn modexp(&self, base: &[u8], exponent: &[u8], modulus: &[u8]) -> Result<Vec<u8>, PrecompileHalt> {
        modexp::modexp(base, exponent, modulus).ok_or_else(failed)
    }

    #[cfg(target_arch = "x86_64")]
    fn bn254_g1_add(&self, a: &[u8], b: &[u8]) -> Result<[u8; 64], PrecompileHalt> {
        bn254::add(a, b)
    }

    #[cfg(target_arch = "x86_64")]
    fn bn254_g1_mul(&self, point: &[u8], scalar: &[u8]) -> Result<[u8; 64], PrecompileHalt> {
        bn254::multiply(point, scalar)
    }

    #[cfg(target_arch = "x86_64")]
    fn bn254_pairing_check(&self, pairs: &[(&[u8], &[u8])]) -> Result<bool, PrecompileHalt> {
        bn254::check_pairing(pairs)
    }

    fn bls12_381_g1_msm(
        &self,
        terms: &mut dyn Iterator<Item = Result<G1PointScalar, PrecompileHalt>>,
    ) -> Result<[u8; 96], PrecompileHalt> {
        DefaultCrypto.bls12_381_g1_msm(&mut terms.map(|term| term.map(with_reduced_scalar)))
    }

    fn bls12_381_g2_msm(
        &self,
        terms: &mut dyn Iterator<Item = Result<G2PointScalar, PrecompileHalt>>,
    ) -> Result<[u8; 192], PrecompileHalt> {
        DefaultCrypto.bls12_381_g2_msm(&mut terms.map(|term| term.map(with_reduced_scalar)))
    }
}

/// Reduces a scalar modulo the group's order, below which blst multiplies faster. The product stays the same, because revm
/// rejects points outside the group.
fn with_reduced_scalar<Point>((point, scalar): (Point, [u8; 32])) -> (Point, [u8; 32]) {
    (point, (U256::from_be_bytes(scalar) % BLS12_381_ORDER).to_be_bytes())
}

/// Returns the error for a failure of a native backend. No caller sees it, because the WebAssembly module then runs the
/// precompile instead.
fn failed() -> PrecompileHalt {
    PrecompileHalt::other("the native backend failed")
}
