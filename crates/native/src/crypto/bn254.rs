//! The BN254 precompiles (EIP-196 and EIP-197) on the pairing library mcl. An invalid point gets the same error as from revm's
//! own implementation.
use super::failed;
use mcl_rust::{CurveType, Fp, Fp2, Fr, G1, G2, GT, final_exp};
use revm_precompile::PrecompileHalt;
use std::{ffi::c_int, sync::LazyLock};

type Result<T> = std::result::Result<T, PrecompileHalt>;

/// The parameter from which the curve is generated.
const X: u64 = 4_965_661_367_192_848_881;
/// The factors of the endomorphism ψ: (9 + i)^((p - 1) / 3) and (9 + i)^((p - 1) / 2), each with its real part first.
const PSI_FACTORS: [[&str; 2]; 2] = [
    [
        "21575463638280843010398324269430826099269044274347216827212613867836435027261",
        "10307601595873709700152284273816112264069230130616436755625194854815875713954",
    ],
    [
        "2821565182194536844548159561693502659359617185244120367078079554186484126554",
        "3505843767911556378687030309984248845540243509899259641013678093033130930403",
    ],
];

// The parts of mcl's C interface that its Rust crate omits.
unsafe extern "C" {
    fn mclBn_verifyOrderG2(is_enabled: c_int);
    fn mclBn_millerLoopVec(product: *mut GT, g1: *const G1, g2: *const G2, count: usize);
}

pub fn add(a: &[u8], b: &[u8]) -> Result<[u8; 64]> {
    let curve = CURVE.as_ref().ok_or_else(failed)?;
    Ok(encode(&(&curve.decode_g1(a)? + &curve.decode_g1(b)?)))
}

pub fn multiply(point: &[u8], scalar: &[u8]) -> Result<[u8; 64]> {
    let point = CURVE.as_ref().ok_or_else(failed)?.decode_g1(point)?;

    let mut factor = Fr::zero();
    if !factor.set_little_endian_mod(&reversed(scalar)) {
        return Err(failed());
    }

    let mut product = G1::zero();
    G1::mul(&mut product, &point, &factor);
    Ok(encode(&product))
}

/// Returns true if the product of the pairings of all pairs is 1.
pub fn check_pairing(pairs: &[(&[u8], &[u8])]) -> Result<bool> {
    let curve = CURVE.as_ref().ok_or_else(failed)?;

    // Skip pairs with a point at infinity, whose pairing is 1.
    let mut g1 = Vec::new();
    let mut g2 = Vec::new();
    for (a, b) in pairs {
        let a = curve.decode_g1(a)?;
        let b = curve.decode_g2(b)?;
        if !a.is_zero() && !b.is_zero() {
            g1.push(a);
            g2.push(b);
        }
    }
    if g1.is_empty() {
        return Ok(true);
    }

    let mut product = GT::zero();
    let mut result = GT::zero();
    // SAFETY: mcl is initialised, and both vectors have the same length.
    unsafe { mclBn_millerLoopVec(&mut product, g1.as_ptr(), g2.as_ptr(), g1.len()) };
    final_exp(&mut result, &product);
    Ok(result.is_one())
}

/// The curve's constants, or `None` if mcl cannot be initialised. The first use also sets mcl's global variables, which are
/// only read afterwards.
static CURVE: LazyLock<Option<Curve>> = LazyLock::new(|| {
    // mcl calls Ethereum's curve SNARK. The curve that it calls BN254 is a different one.
    if !mcl_rust::init(CurveType::SNARK) {
        return None;
    }

    // Disable mcl's subgroup check for G2, which multiplies by the whole group order. `is_in_g2` is a faster replacement.
    // SAFETY: no other thread uses mcl yet.
    unsafe { mclBn_verifyOrderG2(0) };

    let [x, y] = PSI_FACTORS.map(|[real, imaginary]| Some(Fp2 { d: [Fp::from_str(real, 10)?, Fp::from_str(imaginary, 10)?] }));
    Some(Curve { one: Fp::from_int(1), psi_x: x?, psi_y: y? })
});

struct Curve {
    one: Fp,
    psi_x: Fp2,
    psi_y: Fp2,
}

impl Curve {
    fn decode_g1(&self, bytes: &[u8]) -> Result<G1> {
        let point = G1 { x: decode_fp(&bytes[..32])?, y: decode_fp(&bytes[32..])?, z: self.one.clone() };
        if point.x.is_zero() && point.y.is_zero() {
            return Ok(G1::zero());
        }
        point.is_valid().then_some(point).ok_or(PrecompileHalt::Bn254AffineGFailedToCreate)
    }

    fn decode_g2(&self, bytes: &[u8]) -> Result<G2> {
        let z = Fp2 { d: [self.one.clone(), Fp::zero()] };
        let point = G2 { x: decode_fp2(&bytes[..64])?, y: decode_fp2(&bytes[64..])?, z };
        if point.x.is_zero() && point.y.is_zero() {
            return Ok(G2::zero());
        }

        (point.is_valid() && self.is_in_g2(&point)).then_some(point).ok_or(PrecompileHalt::Bn254AffineGFailedToCreate)
    }

    /// Returns true if a point P of the twist is in G2, which holds if and only if [X + 1]P + ψ([X]P) + ψ²([X]P) = ψ³([2X]P).
    /// See Dai, Lin, Zhao and Zhou, "Fast subgroup membership testings for G1, G2 and GT on pairing-friendly curves" (ePrint
    /// 2022/348).
    fn is_in_g2(&self, point: &G2) -> bool {
        // Compute [X]P by doubling and adding, because `G2::mul` is correct only for points that are known to be in G2.
        let mut multiple = point.clone();
        for bit in (0..X.ilog2()).rev() {
            multiple = doubled(&multiple);
            if X >> bit & 1 == 1 {
                multiple += point;
            }
        }

        // Sum the left side of the equation, and compare it with the right side.
        let once = self.psi(&multiple);
        let twice = self.psi(&once);
        for term in [point, &once, &twice] {
            multiple += term;
        }
        (&multiple - &doubled(&self.psi(&twice))).is_zero()
    }

    /// The untwist-Frobenius-twist endomorphism ψ.
    fn psi(&self, G2 { x, y, z }: &G2) -> G2 {
        let conjugate = |Fp2 { d: [real, imaginary] }: &Fp2| Fp2 { d: [real.clone(), &Fp::zero() - imaginary] };
        G2 { x: &conjugate(x) * &self.psi_x, y: &conjugate(y) * &self.psi_y, z: conjugate(z) }
    }
}

fn doubled(point: &G2) -> G2 {
    let mut result = G2::zero();
    G2::dbl(&mut result, point);
    result
}

/// Decodes an element of the base field. Rejects a number that is not below the field's modulus.
fn decode_fp(word: &[u8]) -> Result<Fp> {
    let mut element = Fp::zero();
    element.deserialize(&reversed(word)).then_some(element).ok_or(PrecompileHalt::Bn254FieldPointNotAMember)
}

/// Decodes an element of the quadratic extension field, whose encoding has the imaginary part first.
fn decode_fp2(words: &[u8]) -> Result<Fp2> {
    Ok(Fp2 { d: [decode_fp(&words[32..])?, decode_fp(&words[..32])?] })
}

/// Encodes a point as its affine coordinates, or as zeros if it is the point at infinity.
fn encode(point: &G1) -> [u8; 64] {
    let mut bytes = [0; 64];
    if !point.is_zero() {
        let mut affine = G1::zero();
        G1::normalize(&mut affine, point);
        bytes[..32].copy_from_slice(&reversed(&affine.x.serialize()));
        bytes[32..].copy_from_slice(&reversed(&affine.y.serialize()));
    }
    bytes
}

/// Converts a word between the EVM's byte order and mcl's.
fn reversed(word: &[u8]) -> [u8; 32] {
    std::array::from_fn(|i| word[31 - i])
}
