/**
 * Translates revm's errors for invalid precompile input into geth's messages (core/vm/contracts.go and its
 * libraries). Users see them in traces, and when they call a precompile directly.
 */

const TEXTS: readonly (readonly [revms: RegExp, geths: string])[] = [
  [/^wrong final indicator flag for blake2$/, 'invalid final flag'],
  [/^(wrong input length for blake2|invalid blob input length|bls12-381 .* input length error)$/, 'invalid input length'],
  [/^bls12-381 fp 64 top bytes of input are not zero$/, 'invalid field element top bytes'],
  [/^(non-canonical field element|field point not a member of bn254 curve)$/, 'invalid fp.Element encoding'],
  [/^bls12-381 g[12] point not on curve$/, 'invalid point: not on curve'],
  [/^bls12-381 g1 point not in correct subgroup$/, 'g1 point is not on correct subgroup'],
  [/^bls12-381 g2 point not in correct subgroup$/, 'g2 point is not on correct subgroup'],
  [/^failed to create affine g point for bn254 curve$/, 'point is not on curve'],
  [/^bn254 invalid pair length$/, 'bad elliptic curve pairing size'],
  [/^mismatched blob version$/, 'mismatched versioned hash'],
  [/^verifying blob kzg proof failed$/, 'error verifying kzg proof'],
  [/^Modexp limit all input sizes/, 'one or more of base/exponent/modulus length exceeded 1024 bytes'],
  [/^input of precompile 8 is too long$/, 'bad elliptic curve pairing input size'],
  [/^input of precompile 12 is too long$/, 'g1 msm input size exceeds maximum'],
  [/^input of precompile 14 is too long$/, 'g2 msm input size exceeds maximum'],
  [/^input of precompile 15 is too long$/, 'pairing input size exceeds maximum'],
] // biome-ignore format: one table

/** Returns geth's message for one of revm's, or revm's own if there is no translation. */
export function precompileText(revmMessage: string): string {
  return TEXTS.find(([pattern]) => pattern.test(revmMessage))?.[1] ?? revmMessage
}
