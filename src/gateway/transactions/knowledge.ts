/**
 * Answers about pending transactions. They join the pools of all masters' clients with the gateway's ledger.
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

/** The head at which a replica has not found the transaction, and its oldest block. */
export type Searched = Parameters<typeof atServedHead>[2]

/** The highest `pending` nonce of all clients at the head, and above the waiting transactions that follow it. */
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
 * The result of `drover_transactionStatus` for a transaction in no block of a replica. Undefined if it is not
 * known.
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
