/**
 * Checks a transaction against its sender's account at the served head, for a node that lacks that head. Such a node
 * would accept a nonce that is used, or a payment from an account that is empty by now.
 */
import type { InternalReader } from '#gateway/forward/internal-reads.ts'
import { ownCall } from '#gateway/calls/calls.ts'
import { type ForwardResponse, gatewayError } from '#gateway/forward/master-request.ts'
import { requirementsOf } from '#gateway/routing/requirements.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import { firstBlockOf } from '#gateway/routing/stored-data.ts'
import type { Clock } from '#base/io/clock.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { bodyOf } from '#ethereum/rpc/server/response-texts.ts'
import { paymentOf } from './raw-transaction.ts'

const READ_TIMEOUT_MS = 1_000

interface Check {
  /** geth's error, if the nonce is used. */
  readonly rejection?: ForwardResponse
  /** False if the nonce is used, the sender cannot pay, or the account could not be read. */
  readonly isAllowed: boolean
  /** The finalized block at the served head, or Infinity if the account could not be read. */
  readonly finalizedNumber: number
}

/**
 * Reads the sender's nonce and balance at the served head, and checks the transaction against them.
 *
 * @param params the parameters of `eth_sendRawTransaction`
 * @param nodeNumber the head of the node that is to get the transaction
 */
export async function checkAtServedHead(
  params: unknown,
  nodeNumber: number,
  {
    reader,
    limits,
    clock,
  }: { readonly reader: InternalReader; readonly limits: CallLimits; readonly clock: Clock },
): Promise<Check> {
  const unknown = { isAllowed: false, finalizedNumber: Infinity }
  const payment = paymentOf(params)
  if (payment === undefined) return unknown

  const calls = ['eth_getTransactionCount', 'eth_getBalance'].map((method) =>
    ownCall(method, [payment.from, 'latest']),
  )
  const untilMs = Math.min(limits.untilMs, clock.nowMs() + READ_TIMEOUT_MS)
  const needs = requirementsOf('eth_getBalance')
  const read = await reader.read(bodyOf(calls, true), { ...limits, untilMs, minBlock: 0, needs })
  if (read === undefined) return unknown

  const { items, free } = read.response
  const [nonce, balance] = items.map((item) =>
    item.kind === 'responded' ? JSON.parse(item.json).result : undefined,
  )
  free?.()

  const { head, finalized } = read.head
  const judged = (isAllowed: boolean): Check => ({ isAllowed, finalizedNumber: finalized.number })

  // A replica without the full state has every account that its blocks have changed. If it lacks this one,
  // the account is unchanged since the block before the replica's first. The node's copy of the account is
  // then current, provided that the node has reached that block, and that block is finalized.
  if (items[0]?.kind === 'forward' && items[0].reason === 'missing_state' && read.from !== undefined)
    return judged(Math.min(nodeNumber, finalized.number) + 1 >= firstBlockOf(read.from))

  if (typeof nonce !== 'string' || typeof balance !== 'string') return unknown
  if (Number(nonce) <= payment.nonce) return judged(BigInt(balance) >= payment.cost)

  const message = `nonce too low: next nonce ${Number(nonce)}, tx nonce ${payment.nonce}`
  const rejection = {
    ...gatewayError({ code: CODE.server, message }),
    errorKind: 'nonceTooLow',
    clientHead: head,
  } as const
  return { ...judged(false), rejection }
}
