/**
 * `debug_subscribe` `traceChain` (eth/tracers/api.go): the traces of a range of blocks, one notification a block. It
 * asks as any user does, so each block may be traced by another replica. The next block is asked for when the client
 * has taken the last one: a slow reader holds the traces of one block.
 */
import { BLOCK_READ_TIMEOUT_MS } from '#rpc/subscriptions/limits.ts'
import { fromUtf8, joinParts, type Parts, utf8 } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import type { NumberPlace } from '#rpc/decode/params.ts'
import type { TracedChain } from '#rpc/decode/subscription.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { Call } from '#rpc/envelope.ts'
import { CODE, failed, resultText, type RpcError, RpcFailure } from '#rpc/errors.ts'

const RETRY_PAUSE_MS = 250
const UNREAD_PAUSE_MS = 20
/** A result in its response. */
const [BEFORE = '', AFTER = ''] = resultText('1', '|').split('|')
/** geth's numbers for tags, which its messages show. */
const TAG_NUMBERS = { pending: -1, latest: -2, finalized: -3, safe: -4, earliest: -5 } as const

export interface TraceChainParts {
  /** Gives the whole response within the limits of the subscriber's own requests. */
  readonly ask: (call: Call, signal: AbortSignal) => Promise<Parts>
  readonly clock: Clock
  /** Aborted when the subscription ends. */
  readonly signal: AbortSignal
}

export interface TraceReader {
  /** The client knows the subscription's id, and has taken all that was sent. */
  isReady(): boolean
  tell(result: Parts): void
}

interface Block {
  readonly number: string
  readonly hash: string
  readonly parentHash: string
  readonly transactions: readonly string[]
}

/**
 * Checks the range.
 * @returns a function that sends the traces. It rejects if a block cannot be read or has left the chain, and
 * when the subscription ends
 * @throws RpcFailure
 */
export async function openTraceChain(
  { start, end, config }: TracedChain,
  parts: TraceChainParts,
): Promise<(reader: TraceReader) => Promise<void>> {
  const from = Number((await blockAt(start, parts)).number)
  const to = Number((await blockAt(end, parts)).number)
  if (from >= to)
    throw failed('server', `end block (#${shown(end)}) needs to come after start block (#${shown(start)})`)
  return async ({ isReady, tell }) => {
    let parent: Block | undefined
    for (let number = from + 1; number <= to; number++) {
      // Also after a block without transactions, so that others have their turn.
      do await parts.clock.sleep(isReady() ? 0 : UNREAD_PAUSE_MS, parts.signal)
      while (!isReady())
      const block = await patiently(() => blockAt({ kind: 'number', number }, parts), parts)
      if (parent !== undefined && block.parentHash !== parent.hash)
        throw failed('server', `block #${number - 1} has left the chain`)
      parent = block
      // As geth: the last block is always told, which shows that the range is done.
      if (block.transactions.length === 0 && number < to) continue
      const traces = await tracesOf(block, config, parts)
      parts.signal.throwIfAborted()
      tell([`{"block":"${block.number}","hash":"${block.hash}","traces":`, traces, '}'])
    }
  }
}

async function blockAt(place: NumberPlace, parts: TraceChainParts): Promise<Block> {
  const name = place.kind === 'tag' ? place.tag : quantityText(place.number)
  const block = JSON.parse(
    fromUtf8(await resultOf('eth_getBlockByNumber', [name, false], parts)),
  ) as Block | null
  if (block === null) throw failed('server', `block #${shown(place)} not found`)
  return block
}

function shown(place: NumberPlace): number | bigint {
  return place.kind === 'tag' ? TAG_NUMBERS[place.tag] : (place.exact ?? place.number)
}

/** As geth tells a failure: an error in the place of a trace, and null for the transactions after it. */
async function tracesOf(
  { hash, transactions }: Block,
  config: unknown,
  parts: TraceChainParts,
): Promise<Uint8Array> {
  try {
    return await patiently(() => resultOf('debug_traceBlockByHash', [hash, config], parts), parts)
  } catch (thrown) {
    if (!(thrown instanceof RpcFailure)) throw thrown
    return utf8(
      JSON.stringify(transactions.map((txHash, i) => (i === 0 ? { txHash, error: thrown.message } : null))),
    )
  }
}

async function patiently<T>(read: () => Promise<T>, { clock, signal }: TraceChainParts): Promise<T> {
  const untilMs = clock.nowMs() + BLOCK_READ_TIMEOUT_MS
  for (;;) {
    try {
      return await read()
    } catch (thrown) {
      const mayPass = thrown instanceof RpcFailure && thrown.error.code === CODE.limit
      if (!mayPass || clock.nowMs() > untilMs) throw thrown
      await clock.sleep(RETRY_PAUSE_MS, signal)
    }
  }
}

/** The JSON of a result, which is not parsed. @throws RpcFailure */
async function resultOf(
  method: string,
  params: readonly unknown[],
  { ask, signal }: TraceChainParts,
): Promise<Uint8Array> {
  const requestText = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
  const call = { idText: '1', method, params, requestText, notification: false }
  const bytes = joinParts(await ask(call, signal))
  if (String.fromCharCode(...bytes.subarray(0, BEFORE.length)) === BEFORE)
    return bytes.subarray(BEFORE.length, -AFTER.length)
  throw new RpcFailure((JSON.parse(fromUtf8(bytes)) as { readonly error: RpcError }).error)
}
