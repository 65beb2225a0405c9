/** The scenario `liars`: one master adds an account to its deltas, until an operator fences it. */
import type { Frame } from '#chain/block/frame.ts'
import { deltaHash } from '#chain/delta/delta-hash.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup } from '#chain/state-view.ts'
import { bigintTo, concatBytes, fromHex } from '#lib/bytes.ts'
import type { Prng } from '#lib/prng.ts'
import { encodedFrame } from '#master/execute/answers.ts'
import type { Source } from '#master/source/source.ts'
import { stored } from '#sim/storage/stored.ts'
import { decodeFrame } from '#feed/codec/frame.ts'
import type { Snapshot } from '#store/snapshot.ts'

/** No block touches it. It is the last of every delta. */
const INVENTED = new Uint8Array(20).fill(0xff)

export interface Lying {
  /** Index of the master that lies. The next master claims the same client. */
  readonly liar: number
  /** Number of its first wrong block. */
  readonly from: number
  readonly agree: number
  readonly fenceAtMs: number
}

/**
 * Without agreement a wrong block could become final, and no fence could undo that. So these runs have no
 * finality, which living clients need.
 */
export function drawLying(masters: number, blocksBefore: number | undefined, random: Prng): Lying {
  return {
    // The first master mostly leads, so that replicas apply its frames.
    liar: random.chance(0.6) ? 0 : random.between(1, masters - 1),
    from: (blocksBefore ?? 0) + random.between(1, 8),
    agree: blocksBefore !== undefined || random.chance(0.3) ? 2 : 1,
    fenceAtMs: random.between(800, 3_000),
  }
}

export function lyingSource(honest: Source, from: number): Source {
  return {
    async identify(client) {
      const chain = await honest.identify(client)
      return {
        ...chain,
        async execute(fetched, executor) {
          const outcome = await chain.execute(fetched, executor)
          if (outcome === 'gap' || 'refusal' in outcome || outcome.frame.block.number < from) return outcome
          return { frame: encodedFrame(withInvented(decodeFrame(outcome.frame.bytes, stored)), stored) }
        },
      }
    },
  }
}

function withInvented(frame: Frame): Frame {
  const { accounts } = frame.delta
  const extended = (columns: Omit<typeof accounts, 'count' | 'addresses'>, balance: bigint) => ({
    exists: concatBytes(columns.exists, Uint8Array.of(1)),
    nonces: concatBytes(columns.nonces, new Uint8Array(8)),
    balances: concatBytes(columns.balances, bigintTo(balance, 32)),
    codeHashes: concatBytes(columns.codeHashes, fromHex(EMPTY_CODE_HASH)),
  })
  const addresses = concatBytes(accounts.addresses, INVENTED)
  const delta = {
    ...frame.delta,
    accounts: { count: accounts.count + 1, addresses, ...extended(accounts, 2n) },
  }
  const before = frame.before && { ...frame.before, ...extended(frame.before, 1n) }
  return { ...frame, delta, deltaHash: deltaHash(delta), level: 'receipts', ...(before && { before }) }
}

/** The lowest kept block whose state has the lie. */
export function firstLie(snapshot: Snapshot): number | undefined {
  const account = new Uint8Array(ACCOUNT_BYTES)
  for (let number = snapshot.historyFrom; number <= snapshot.heads.head.number; number++)
    if (snapshot.stateAt(number).account(INVENTED, account) === Lookup.found) return number
  return undefined
}
