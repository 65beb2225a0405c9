/**
 * Dishonest master for the `dishonest-master` scenario: it adds a forged account to its deltas.
 */
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { row } from '#ethereum/chain/delta/delta-builder.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, compareBytes, concatBytes, fromHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import { toEncodedFrame } from '#master/execute/shared.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { decodeFrame, flattenFrame } from '#cluster/feed/codec/frame.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Prover } from '#master/prove/prover.ts'

/** Address of the forged account. No block touches it. */
export const FORGED_ADDRESS = new Uint8Array(20).fill(0xff)

export interface Dishonesty {
  /** Index of the dishonest master. */
  readonly masterIndex: number
  /** Number of the first forged block. */
  readonly from: number
}

/** Draws the parameters of the scenario. */
export function drawDishonesty(masters: number, blocksBefore: number | undefined, random: Prng): Dishonesty {
  return {
    // The first master usually leads, so choosing it makes replicas apply the forged frames.
    masterIndex: random.chance(0.6) ? 0 : random.between(1, masters - 1),
    from: (blocksBefore ?? 0) + random.between(1, 8),
  }
}

export function forgingSource(honest: ChainSource, from: number): ChainSource {
  const forgers = new Map<Prover, Prover>()
  const forgerOf = (prover: Prover): Prover => {
    const forger = forgers.get(prover) ?? {
      ...prover,
      async prove(input, executor) {
        const attempt = await prover.prove(input, executor)
        if (attempt.kind !== 'proven' || attempt.frame.block.number < from) return attempt
        const forged = withForgedAccount(decodeFrame(attempt.frame.bytes, noCompression))
        return { kind: 'proven', frame: toEncodedFrame(flattenFrame(forged), noCompression) }
      },
    }
    forgers.set(prover, forger)
    return prover.basis === 'changes' ? prover : forger
  }
  return { ...honest, provers: () => honest.provers().map(forgerOf) as [Prover] }
}

function withForgedAccount(frame: Frame): Frame {
  const { accounts, preimages } = frame.delta
  const hash = keccak256(FORGED_ADDRESS)
  let at = 0
  while (at < accounts.count && compareBytes(row(accounts.hashes, at, 32), hash) < 0) at++
  const inserted = (column: Uint8Array, value: Uint8Array): Uint8Array =>
    concatBytes(column.subarray(0, at * value.length), value, column.subarray(at * value.length))
  const extended = (columns: Omit<typeof accounts, 'count' | 'hashes'>, balance: bigint) => ({
    exists: inserted(columns.exists, Uint8Array.of(1)),
    nonces: inserted(columns.nonces, new Uint8Array(8)),
    balances: inserted(columns.balances, bigintTo(balance, 32)),
    codeHashes: inserted(columns.codeHashes, fromHex(EMPTY_CODE_HASH)),
  })
  const delta = {
    ...frame.delta,
    accounts: {
      count: accounts.count + 1,
      hashes: inserted(accounts.hashes, hash),
      ...extended(accounts, 2n),
    },
    ...(preimages && {
      preimages: { ...preimages, addresses: inserted(preimages.addresses, FORGED_ADDRESS) },
    }),
  }
  const before = frame.before && { ...frame.before, ...extended(frame.before, 1n) }
  return { ...frame, delta, deltaHash: deltaHash(delta), level: 'receipts', ...(before && { before }) }
}

/** Returns the number of the lowest retained block whose state contains the forged account. */
export function firstForgedBlock(storeView: StoreView): number | undefined {
  const account = new Uint8Array(ACCOUNT_BYTES)
  for (let number = storeView.historyFrom; number <= storeView.heads.head.number; number++)
    if (storeView.stateAt(number).account(FORGED_ADDRESS, account) === Lookup.found) return number
  return undefined
}
