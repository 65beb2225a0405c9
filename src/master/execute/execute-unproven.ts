/**
 * Executes a block on unproven state reported by a dev node, when the master's own store does not have that
 * state.
 */
import type { Difference } from '#chain/block/difference.ts'
import type { Block, Frame } from '#chain/block/frame.ts'
import { deltaHash } from '#chain/delta/delta-hash.ts'
import type { Rules } from '#chain/fork/rules.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { deriveUnproven, type UnprovenState } from '#evm/stateless/derive-unproven.ts'
import type { MissingState } from '#evm/stateless/speculative-state.ts'
import { compareBytes, toHex } from '#lib/bytes.ts'

/**
 * Derives a block's frame from unproven state, or returns the mismatch or the state that is still missing.
 *
 * @param hasCode whether the local store has the code with this hash
 */
export function executeUnproven(
  block: Block,
  {
    rules,
    unprovenState,
    hasCode,
  }: { rules: Rules; unprovenState: UnprovenState; hasCode: (hash: Uint8Array) => boolean },
): { readonly frame: Frame } | { readonly difference: Difference } | { readonly missing: MissingState } {
  const outcome = deriveUnproven(block, rules, unprovenState)
  return 'frame' in outcome ? { frame: withNewCodes(outcome.frame, unprovenState, hasCode) } : outcome
}

/** Adds code that was set outside any block to the frame of the first block that changes its account. */
function withNewCodes(frame: Frame, { codes }: UnprovenState, hasCode: (hash: Uint8Array) => boolean): Frame {
  const { accounts, codes: own } = frame.delta
  const referenced = new Set(
    Array.from({ length: accounts.count }, (_, i) =>
      toHex(accounts.codeHashes.subarray(32 * i, 32 * i + 32)),
    ),
  )
  const listed = new Set(own.map(({ hash }) => toHex(hash)))
  const extraCodes = codes.flatMap((code) => {
    const hash = keccak256(code)
    const text = toHex(hash)
    if (code.length === 0 || !referenced.has(text) || listed.has(text) || hasCode(hash)) return []
    listed.add(text)
    return [{ hash, code }]
  })
  if (extraCodes.length === 0) return frame
  const delta = {
    ...frame.delta,
    codes: [...own, ...extraCodes].toSorted((a, b) => compareBytes(a.hash, b.hash)),
  }
  return { ...frame, delta, deltaHash: deltaHash(delta) }
}
