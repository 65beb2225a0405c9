/**
 * Encodes and decodes the delta section of a frame. Each field is a column: one byte array with a fixed-width
 * value for every changed account or slot. `cleared` lists the accounts whose whole storage was removed.
 *
 * The section carries the plain keys (addresses and slot numbers, the `preimages`) if the delta has them,
 * because they compress better than their hashes and are of more use to other readers. The decoder then
 * hashes them.
 */
import { checkDelta } from '#ethereum/chain/delta/delta-builder.ts'
import type { Delta, DeltaPreimages } from '#ethereum/chain/delta/delta.ts'
import { transientKeccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import { fixed, malformed } from './convert.ts'
import { type DeltaSection, DeltaSectionSchema } from './gen/drover/feed/v1/feed_pb.js'
import { create, fromBinary, toBinary } from './protobuf.ts'

/** Encodes a delta as the section of a frame, before compression. */
export function encodeDelta({ accounts, slots, cleared, codes, preimages }: Delta): Uint8Array {
  const keys = preimages
    ? {
        accountAddresses: preimages.addresses,
        slotAddresses: preimages.slotAddresses,
        slotKeys: preimages.slotKeys,
        cleared: preimages.cleared,
      }
    : {
        accountHashes: accounts.hashes,
        slotAccountHashes: slots.accountHashes,
        slotHashes: slots.hashes,
        clearedHashes: cleared,
      }

  return toBinary(
    DeltaSectionSchema,
    create(DeltaSectionSchema, {
      ...keys,
      accountExists: accounts.exists,
      accountNonces: accounts.nonces,
      accountBalances: accounts.balances,
      accountCodeHashes: accounts.codeHashes,
      slotValues: slots.values,
      codeHashes: concatBytes(...codes.map(({ hash }) => hash)),
      codes: codes.map(({ code }) => code),
    }),
  )
}

/**
 * Decodes and validates a decompressed delta section.
 *
 * @throws Fault codec/malformed, chain/delta
 */
export function decodeDelta(bytes: Uint8Array): Delta {
  const message = fromBinary(DeltaSectionSchema, bytes)
  fixed(message.codeHashes, 32 * message.codes.length, 'code hashes')

  const preimages = preimagesIn(message)
  const delta: Delta = {
    accounts: {
      count: message.accountExists.length,
      hashes: preimages ? hashColumn(preimages.addresses, 20) : message.accountHashes,
      exists: message.accountExists,
      nonces: message.accountNonces,
      balances: message.accountBalances,
      codeHashes: message.accountCodeHashes,
    },
    slots: {
      count: Math.floor(message.slotValues.length / 32),
      accountHashes: preimages ? hashColumn(preimages.slotAddresses, 20) : message.slotAccountHashes,
      hashes: preimages ? hashColumn(preimages.slotKeys, 32) : message.slotHashes,
      values: message.slotValues,
    },
    cleared: preimages ? hashColumn(preimages.cleared, 20) : message.clearedHashes,
    codes: message.codes.map((code, i) => ({ hash: message.codeHashes.subarray(32 * i, 32 * i + 32), code })),
    ...(preimages && { preimages }),
  }

  checkDelta(delta)
  return delta
}

/** Returns the plain keys of a section, or undefined if its keys are hashed. */
function preimagesIn(message: DeltaSection): DeltaPreimages | undefined {
  const { accountAddresses: addresses, slotAddresses, slotKeys, cleared } = message
  const hashed = [message.accountHashes, message.slotAccountHashes, message.slotHashes, message.clearedHashes]

  if (hashed.every(isEmpty)) return { addresses, slotAddresses, slotKeys, cleared }
  if ([addresses, slotAddresses, slotKeys, cleared].every(isEmpty)) return undefined
  throw malformed('the delta has both plain and hashed keys')
}

function isEmpty({ length }: Uint8Array): boolean {
  return length === 0
}

/** Hashes each key of a column. A run of equal keys, such as the address of an account's slots, is hashed once. */
function hashColumn(keys: Uint8Array, width: number): Uint8Array {
  if (keys.length % width !== 0) throw malformed(`a column of the delta is not a multiple of ${width} bytes`)

  const hashes = new Uint8Array((keys.length / width) * 32)
  const key = new Uint8Array(width)
  let hash: Uint8Array | undefined
  for (let from = 0, to = 0; from < keys.length; from += width, to += 32) {
    // Copy the next key, and discard the previous hash if any byte differs.
    for (let k = 0; k < width; k++) {
      if (key[k] !== keys[from + k]) hash = undefined
      key[k] = keys[from + k] as number
    }

    hash ??= transientKeccak256(key)
    hashes.set(hash, to)
  }
  return hashes
}
