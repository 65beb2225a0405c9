/**
 * Records and decodes a block's prestate: everything that it reads from the parent state, as key-value rows
 * that can be sent to another process.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { toBlockHash, rlpNumber, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { checkBlock } from '#ethereum/evm/block/check-block.ts'
import { concatBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { UnprovenState } from './derive-unproven.ts'

/**
 * The rows of a prestate. The length of a key identifies its kind: an address (20 bytes), an address and a
 * slot (52), a code hash (32) or a block number (shorter). The value of an absent account is empty.
 */
export type Prestate = readonly { readonly key: Uint8Array; readonly value: Uint8Array }[]

const ADDRESS_BYTES = 20
const WORD_BYTES = 32
const CODE_HASH_AT = 40

/**
 * Executes a block and returns the state that it read, along with its delta.
 *
 * @throws Fault state-sync/block-mismatch if the results do not match the header; wasm/trap
 */
export function recordPrestate(
  block: Block,
  rules: Rules,
  state: StateView,
): { readonly rows: Prestate; readonly delta: Delta } {
  const noted = new Map<Hex, Uint8Array>()
  const view = recordReads(state, (key, value) => noted.set(toHex(key), value))

  const { number, parentHash } = block.header
  const checked = checkBlock(block, rules, { parent: { number: number - 1, hash: parentHash }, view })
  if (checked.kind === 'different') {
    const { field, expected, computed } = checked.difference
    throw new Fault(
      'state-sync/block-mismatch',
      `block ${number} does not match local state: header has ${field} ${expected}, computed ${computed}`,
    )
  }

  valuesBefore(checked.delta, view) // records the replaced values, which a frame also needs
  return { delta: checked.delta, rows: [...noted].map(([key, value]) => ({ key: fromHex(key), value })) }
}

function recordReads(state: StateView, note: (key: Uint8Array, value: Uint8Array) => void): StateView {
  return {
    account(address, out) {
      const found = state.account(address, out)
      note(address, out.slice(0, found === Lookup.found ? ACCOUNT_BYTES : 0))

      // Record the code now, because the EVM does not request code that it has cached.
      const codeHash = out.slice(CODE_HASH_AT, ACCOUNT_BYTES)
      const code = found === Lookup.found ? state.code(codeHash) : undefined
      if (code !== undefined) note(codeHash, code)
      return found
    },
    slot(address, slot, out) {
      const key = concatBytes(address, slot)
      const found = state.slot(address, slot, out)
      note(key, out.slice(0, WORD_BYTES))
      return found
    },
    code: (codeHash) => state.code(codeHash),
    blockHash(number, out) {
      const found = state.blockHash(number, out)
      if (found === Lookup.found) note(rlpOf(number), out.slice(0, WORD_BYTES))
      return found
    },
  }
}

/**
 * Decodes prestate rows into the accounts, slots, code and block hashes on which `deriveUnproven` executes a
 * block.
 *
 * @throws Fault chain/malformed
 */
export function decodePrestate(rows: Prestate): UnprovenState {
  const accounts = new Map<Hex, Uint8Array | undefined>()
  const slots = new Map<Hex, Map<Hex, Uint8Array>>()
  const blockHashes = new Map<number, BlockHash>()
  const codes: Uint8Array[] = []

  for (const { key, value } of rows) {
    const isAccount = key.length === ADDRESS_BYTES && [0, ACCOUNT_BYTES].includes(value.length)
    if (key.length === WORD_BYTES) {
      codes.push(value)
    } else if (isAccount) {
      accounts.set(toHex(key), value.length === 0 ? undefined : value)
    } else if (value.length !== WORD_BYTES) {
      throw new Fault('chain/malformed', 'prestate value has an invalid length')
    } else if (key.length === ADDRESS_BYTES + WORD_BYTES) {
      const address = toHex(key, 0, ADDRESS_BYTES)
      slots.set(address, (slots.get(address) ?? new Map()).set(toHex(key, ADDRESS_BYTES), value))
    } else {
      blockHashes.set(rlpNumber(key, "a block's number"), toBlockHash(value))
    }
  }
  return { accounts, slots, codes, blockHashes }
}
