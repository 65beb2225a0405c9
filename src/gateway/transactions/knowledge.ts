/**
 * Queries about pending transactions: the next nonce of an account, and the status of a transaction. Both
 * combine the pools of all masters' execution clients with the gateway's own transaction tracker.
 */
import type { Hex } from '#lib/bytes.ts'
import type { Forwarded } from '#gateway/forward/ask-master.ts'
import type { CallLimits } from '#gateway/forward/endpoint.ts'
import type { Forward } from '#gateway/forward/forward.ts'
import { atServedHead } from '#gateway/forward/not-in-a-block.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { Ledger } from './ledger.ts'

interface Parts {
  readonly forward: Forward
  readonly ledger: Ledger
}

/**
 * The block range that a replica has searched without finding the transaction: its head and its oldest block.
 */
export type Searched = Parameters<typeof atServedHead>[2]

/**
 * Returns the highest `pending` nonce of all execution clients at the head, advanced past any consecutive
 * transactions in the tracker.
 */
export async function pendingNonce(
  address: string,
  limits: CallLimits,
  { forward, ledger }: Parts,
): Promise<Forwarded | undefined> {
  const answers = await forward.askAll(
    { method: 'eth_getTransactionCount', params: [address, 'pending'] },
    limits,
  )
  const nonces = answers.flatMap(({ kind, json }) => (kind === 'result' ? Number(JSON.parse(json)) : []))
  const nonce = Math.max(...nonces)
  if (!Number.isSafeInteger(nonce)) return answers[0]
  return result(
    quantityText(ledger.nextNonce({ from: address.toLowerCase() as Hex, nonce }, limits.asker.client)),
  )
}

/**
 * Returns the result of `drover_transactionStatus` for a transaction that no replica has in a block, or
 * undefined if the status cannot be determined.
 */
export async function transactionStatus(
  hash: string,
  { searched, ...limits }: CallLimits & { readonly searched: Searched },
  { forward, ledger }: Parts,
): Promise<Forwarded | undefined> {
  const method = 'eth_getTransactionByHash'
  const answers = await forward.askAll({ method, params: [hash] }, limits)
  const said = answers.filter(({ kind }) => kind === 'result')
  const found = said.flatMap((answer) => JSON.parse(atServedHead(method, answer, searched).json) ?? [])
  const older = found.find(({ blockHash }) => blockHash != null)
  if (older !== undefined) {
    const { blockNumber, blockHash } = older
    const finalized = Number(blockNumber) <= searched.head.finalized.number
    return result({ status: 'included', blockNumber, blockHash, finalized })
  }
  const own = ledger.find(hash.toLowerCase(), limits.asker.client)
  if (own?.status === 'pending') return result({ status: own.status, lane: own.lane, refusal: own.refusal })
  if (found.length > 0 && own?.replacedBy === undefined) return result({ status: 'pending', lane: 'public' })
  if (own !== undefined) return result({ status: own.status, lane: own.lane, replacedBy: own.replacedBy })
  return said.length > 0 ? UNKNOWN : answers[0]
}

export const UNKNOWN = result({ status: 'unknown' })

function result(value: unknown): Forwarded {
  return { kind: 'result', json: JSON.stringify(value) }
}
