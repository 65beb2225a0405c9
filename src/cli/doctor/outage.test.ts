import assert from 'node:assert/strict'
import test from 'node:test'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { checkOutage } from './outage.ts'

const CASES = [
  { blockTimeMs: 12_000, state: 127, proofs: 127, expected: /^ok: .* 1524 s/ },
  { blockTimeMs: 450, state: 127, proofs: 127, expected: /^limited: .* 57 s/ },
  { blockTimeMs: 2_000, proofs: 128, expected: /^ok: .* 256 s/ },
  { blockTimeMs: 2_000, proofs: 20, witness: 'refused', expected: /^limited: .* 40 s/ },
  { blockTimeMs: 2_000, expected: /^ok: of any length/ },
  { blockTimeMs: 2_000, hasRules: false, expected: /^ok: .* 256 s/ },
  { blockTimeMs: 450, state: 127, hasRules: false, expected: /^limited: .* 57 s.*; or make the node keep/ },
  { blockTimeMs: 450, hasRules: false, expected: /^limited: .* 58 s.*second machine$/ },
  { blockTimeMs: 450, proofs: 128, expected: /^limited: .* 58 s.*second machine$/ },
  { blockTimeMs: 450, state: 10_000, proofs: 128, expected: /^limited: .* 58 s.*second machine$/ },
  { blockTimeMs: 2_000, state: 127, jumps: [950], expected: /^ok: .* 254 s \(127 blocks of 2 s\)/ },
  { blockTimeMs: 2_000, state: 127, jumps: [873, 920, 1_000], expected: /^ok: .* 254 s/ },
  { blockTimeMs: 250, state: 127, jumps: [950], expected: /^limited: .* 31 s/ },
  { blockTimeMs: 0, state: 127, expected: /^unknown: .* 127 blocks/ },
]

test("checkOutage converts the node's shortest relevant window into seconds", async () => {
  for (const {
    blockTimeMs,
    state,
    proofs,
    witness = 'offered',
    hasRules = true,
    jumps = [],
    expected,
  } of CASES) {
    const request: ExecutionClient['request'] = async (_, [number]) => {
      const pausedSeconds = 2 * 86_400 * jumps.filter((at) => at <= Number(number)).length
      const timestamp = `0x${Math.floor((Number(number) * blockTimeMs) / 1_000 + pausedSeconds).toString(16)}`
      return { result: { number, timestamp, hash: `0x${'11'.repeat(32)}` } }
    }
    const kept = (window?: number) => ({ kind: 'offered', oldest: 0, window })
    const profile = {
      version: '',
      head: 1_000,
      blocks: kept(),
      state: kept(state),
      stateproofs: kept(proofs),
      witness: { kind: witness },
    }
    const { status, text, remedy } = await checkOutage(
      { request } as ExecutionClient,
      profile as ClientProfile,
      {
        hasRules,
      },
    )
    assert.match(`${status}: ${text}. ${remedy}`, expected)
  }
})
