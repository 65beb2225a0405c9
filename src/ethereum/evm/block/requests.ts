/**
 * Collects a block's execution requests for the consensus layer (EIP-7685): deposits from logs, and
 * withdrawals and consolidations from system contracts.
 */
import type { Log, Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Evm } from '#ethereum/revm/evm.ts'
import { bigintFrom, concatBytes, equalBytes, fromHex } from '#base/lib/bytes.ts'
import { type Failure, failureOf } from './system-calls.ts'

const WITHDRAWAL_REQUESTS = fromHex('0x00000961ef480eb55e80d19ad83579a64c007002')
const CONSOLIDATION_REQUESTS = fromHex('0x0000bbddc7ce488642fb579f8b00f3a590007251')
/** The system contracts for builders' deposits and exits (EIP-8282). */
const BUILDER_DEPOSITS = fromHex('0x0000bff46984e3725691fa540a8c7589300d8282')
const BUILDER_EXITS = fromHex('0x000064d678505ad48f8ccb093bc65613800e8282')
const DEPOSIT_EVENT = fromHex('0x649bbc62d0e31342afea4e5cd82d4049e7e1ee912fc0889aa790803be39038c5')

/** The system contracts that produce requests, each with its request type. */
const PRAGUE_CONTRACTS = [
  [1, WITHDRAWAL_REQUESTS],
  [2, CONSOLIDATION_REQUESTS],
] as const
const AMSTERDAM_CONTRACTS = [...PRAGUE_CONTRACTS, [3, BUILDER_DEPOSITS], [4, BUILDER_EXITS]] as const

/**
 * Offset and length of each field of a DepositEvent (EIP-6110): public key, credentials, amount, signature,
 * index.
 */
const DEPOSIT_FIELDS = [
  { at: 160, bytes: 48 },
  { at: 256, bytes: 32 },
  { at: 320, bytes: 8 },
  { at: 384, bytes: 96 },
  { at: 512, bytes: 8 },
] as const
const DEPOSIT_BYTES = 576

/**
 * Returns the block's requests, each as type ‖ data, ordered by type. Requests without data are included,
 * although the requests hash skips them. On a chain that collects no requests, the result is empty if its
 * headers hash an empty list, and undefined if they have no requests hash.
 */
export function collectRequests(
  evm: Evm,
  receipts: readonly Receipt[],
  rules: Rules,
): Uint8Array[] | Failure | undefined {
  if (rules.set.requests !== 'collected') return rules.set.requests === 'empty' ? [] : undefined

  const requests = withDeposits([], receipts, rules)
  if ('reason' in requests) return requests

  const contracts = isActive(rules, 'amsterdam') ? AMSTERDAM_CONTRACTS : PRAGUE_CONTRACTS
  for (const [type, address] of contracts) {
    // EIP-7002 and EIP-7251 invalidate a block if the contract has no code. Drover accepts it, because anvil
    // lacks these contracts and the header's requests hash verifies the result.
    const outcome = evm.systemCall(address, new Uint8Array(0))
    if (outcome.kind !== 'success') return failureOf(`the system call for requests of type ${type}`, outcome)
    requests.push(concatBytes(Uint8Array.of(type), outcome.output))
  }
  return requests
}

/**
 * Returns the requests with the first one, which is that of type 0 for deposits, replaced by the deposits in
 * these receipts.
 */
export function withDeposits(
  requests: readonly Uint8Array[],
  receipts: readonly Receipt[],
  rules: Rules,
): Uint8Array[] | Failure {
  if (rules.set.requests !== 'collected') return []

  const logs: Log[] = []
  for (const receipt of receipts) for (const log of receipt.logs) logs.push(log)

  const deposits = depositsIn(logs, rules)
  if (!(deposits instanceof Uint8Array)) return deposits
  return [concatBytes(Uint8Array.of(0), deposits), ...requests.slice(1)]
}

/**
 * Extracts the deposit request data from the deposit contract's logs and concatenates it (EIP-6110).
 *
 * @returns a failure if a deposit event is malformed
 */
export function depositsIn(logs: readonly Log[], { depositContract }: Rules): Uint8Array | Failure {
  const parts: Uint8Array[] = []
  for (const { address, topics, data } of logs) {
    if (depositContract === undefined || !equalBytes(address, depositContract)) continue
    if (topics[0] === undefined || !equalBytes(topics[0], DEPOSIT_EVENT)) continue
    if (!isDepositEvent(data)) return { reason: 'invalid deposit event layout (EIP-6110)' }
    for (const { at, bytes } of DEPOSIT_FIELDS) parts.push(data.subarray(at + 32, at + 32 + bytes))
  }
  return concatBytes(...parts)
}

/** Checks that the event's ABI encoding has exactly the offsets and lengths of `DEPOSIT_FIELDS`. */
function isDepositEvent(data: Uint8Array): boolean {
  if (data.length !== DEPOSIT_BYTES) return false
  const word = (at: number): bigint => bigintFrom(data.subarray(at, at + 32))
  return DEPOSIT_FIELDS.every(({ at, bytes }, i) => word(32 * i) === BigInt(at) && word(at) === BigInt(bytes))
}
