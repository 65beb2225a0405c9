/**
 * Predicts the state keys that a block reads without executing it: the addresses and slots that appear in the
 * block, and those of the protocol's system calls.
 */
import type { Block } from '#ethereum/chain/block/frame.ts'
import { jsonFixed, jsonHash, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

/** The contracts of EIP-4788 and EIP-2935. Each block writes to the next slot of their ring buffers. */
export const BEACON_ROOTS = '0x000f3df6d732807ef1319fb7b8bb8522d0beac02'
const BLOCK_HASHES = '0x0000f90827f1c53a10cb7a02335b175320002935'
const RING_SLOTS = 8_191
/** The request queues of EIP-7002, EIP-7251 and EIP-8282, whose first four slots are counters. */
const QUEUES = [
  '0x00000961ef480eb55e80d19ad83579a64c007002',
  '0x0000bbddc7ce488642fb579f8b00f3a590007251',
  '0x0000bff46984e3725691fa540a8c7589300d8282',
  '0x000064d678505ad48f8ccb093bc65613800e8282',
] as const
const COUNTERS = [0, 1, 2, 3]

/** Returns the keys that appear in a block or that its system calls access. */
export function staticKeys({ header, transactions, senders, withdrawals = [] }: Block): KeySet {
  const keys = systemKeys(header)
  for (const sender of senders) keys.add(toHex(sender))
  for (const { address } of withdrawals) keys.add(toHex(address))

  for (const transaction of transactions) {
    if (transaction.to !== undefined) keys.add(toHex(transaction.to))
    if (!('accessList' in transaction)) continue

    for (const { address, storageKeys } of transaction.accessList) {
      const slots = storageKeys.map((key) => toHex(key))
      keys.add(toHex(address), slots)
    }
  }
  return keys
}

/** Returns the fee recipient and the keys that Ethereum's system calls access. */
export function systemKeys(header: Header): KeySet {
  const keys = new KeySet()
  keys.add(toHex(header.beneficiary))

  // EIP-4788 stores the timestamp in one ring buffer, and the beacon root in a second one after it.
  const ringIndex = header.timestamp % RING_SLOTS
  keys.add(BEACON_ROOTS, [ringIndex, ringIndex + RING_SLOTS].map(slotAt))
  keys.add(BLOCK_HASHES, [slotAt((header.number - 1) % RING_SLOTS)])
  for (const queue of QUEUES) keys.add(queue, COUNTERS.map(slotAt))
  return keys
}

/**
 * Returns `eth_createAccessList` parameters for each transaction that may run code, against the parent state.
 */
export function accessListCalls({ header, transactions, senders }: Block): (readonly unknown[])[] {
  const calls: (readonly unknown[])[] = []
  for (const [i, { to, data, value, gasLimit }] of transactions.entries()) {
    const isPlainTransfer = to !== undefined && data.length === 0
    if (isPlainTransfer) continue

    const call = {
      from: toHex(senders[i] as Uint8Array),
      ...(to && { to: toHex(to) }),
      data: toHex(data),
      value: `0x${value.toString(16)}`,
      gas: `0x${gasLimit.toString(16)}`,
    }
    calls.push([call, { blockHash: header.parentHash }])
  }
  return calls
}

/**
 * Adds the keys from an `eth_createAccessList` result. A malformed result is ignored, because the list is
 * only an optimisation.
 */
export function addAccessListKeys(keys: KeySet, result: unknown): void {
  if (result === undefined) return

  try {
    for (const entry of jsonList(jsonObject(result, 'an access list')['accessList'] ?? [], 'accessList')) {
      const { address, storageKeys } = jsonObject(entry, 'an entry')
      keys.add(
        toHex(jsonFixed(address, 20, 'an address')),
        jsonList(storageKeys ?? [], 'storageKeys').map((key) => jsonHash(key, 'a storage key')),
      )
    }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
  }
}

function slotAt(index: number): Hex {
  return `0x${index.toString(16).padStart(64, '0')}`
}
