/**
 * Executes a block on state values that were reported without a proof. Dev nodes have state that no header
 * commits to: they change it without a block, and a fork of another chain has no state root at all. Receipts
 * and gas must still match the header.
 */
import type { Block, Frame } from '#ethereum/chain/block/frame.ts'
import type { Difference } from '#ethereum/chain/block/verify-block.ts'
import type { Address, BlockHash, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { checkBlock } from '#ethereum/evm/block/check-block.ts'
import { frameOf } from '#ethereum/evm/block/derive-block.ts'
import { compareBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { SpeculativeState, type MissingState } from './speculative-state.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { row } from '#ethereum/chain/delta/delta-builder.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'

/** Parent state without proofs, as plain values that can be sent between threads. */
export interface UnprovenState {
  /**
   * The nonce, balance and code hash of each account, in `ACCOUNT_BYTES` bytes, by address. The value is
   * undefined if the account does not exist.
   */
  readonly accounts: ReadonlyMap<Hex, Uint8Array | undefined>
  /** Words of 32 bytes by address and slot. */
  readonly slots: ReadonlyMap<Hex, ReadonlyMap<Hex, Uint8Array>>
  readonly codes: readonly Uint8Array[]
  readonly blockHashes: ReadonlyMap<number, BlockHash>
  /** Set if the frame must carry the code of every changed account, which a dev node may have set without a block. */
  readonly publishesCodes?: boolean
}

/**
 * Executes a block on unproven state and checks everything in its header except the state root.
 *
 * @returns a frame at level `receipts` (verified except for its state root), the first mismatch, or the state
 * to fetch before retrying
 * @throws Fault wasm/trap
 */
export function deriveUnproven(
  block: Block,
  rules: Rules,
  state: UnprovenState,
): { readonly frame: Frame } | { readonly difference: Difference } | { readonly missing: MissingState } {
  const { number, parentHash } = block.header
  const view = new SpeculativeState(unprovenView(state))
  const checked = checkBlock(block, rules, { parent: { number: number - 1, hash: parentHash }, view })

  // Build the frame before checking for missing state, because building it reads the values that the block
  // replaces.
  const frame = checked.kind === 'different' ? undefined : frameOf(block, checked, { view, source: 'trace' })
  const missing = view.missing()
  if (missing !== undefined) return { missing }
  if (checked.kind === 'different') return { difference: checked.difference }

  const changes = state.publishesCodes ? withCodes(checked.delta, state.codes) : undefined
  return { frame: { ...(frame as Frame), ...changes, level: 'receipts' } }
}

/** Returns the delta with the code of each changed account added from `known`, unless it already has that code. */
function withCodes(given: Delta, known: readonly Uint8Array[]): Pick<Frame, 'delta' | 'deltaHash'> {
  const { count, codeHashes } = given.accounts
  const unlisted = new Set(Array.from({ length: count }, (_, i) => toHex(row(codeHashes, i, 32))))
  for (const { hash } of given.codes) unlisted.delete(toHex(hash))

  const added = known
    .map((code) => ({ hash: keccak256(code), code }))
    .filter(({ hash, code }) => code.length > 0 && unlisted.delete(toHex(hash)))

  const delta = { ...given, codes: [...given.codes, ...added].sort((a, b) => compareBytes(a.hash, b.hash)) }
  return { delta, deltaHash: deltaHash(delta) }
}

/** Returns a view in which every key that the state lacks is missing. */
export function unprovenView({ accounts, slots, codes, blockHashes }: UnprovenState): StateView {
  const byHash = new Map(codes.map((code) => [toHex(keccak256(code)), code]))
  const copied = (bytes: Uint8Array | undefined, out: Uint8Array): Lookup => {
    if (bytes !== undefined) out.set(bytes)
    return bytes === undefined ? Lookup.absent : Lookup.found
  }

  return {
    account(address: Address, out) {
      const key = toHex(address)
      return accounts.has(key) ? copied(accounts.get(key), out) : Lookup.missing
    },
    slot(address: Address, slot: Hash32, out) {
      const word = slots.get(toHex(address))?.get(toHex(slot))
      return word === undefined ? Lookup.missing : copied(word, out)
    },
    code: (codeHash) => byHash.get(toHex(codeHash)),
    blockHash(number, out) {
      const hash = blockHashes.get(number)
      return hash === undefined ? Lookup.missing : copied(fromHex(hash), out)
    },
  }
}
