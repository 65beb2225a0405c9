/**
 * The `traceChain` subscription of `debug_subscribe` (geth's eth/tracers/api.go): traces a range of blocks,
 * with one notification per block.
 *
 * It sends ordinary JSON-RPC requests, so each block may be traced by a different replica. The next block is
 * requested only after the caller has read the previous one, so a slow reader buffers the traces of just one
 * block. The subscriptions of one connection take turns, block by block.
 */
import { BLOCK_READ_TIMEOUT_MS } from '#ethereum/rpc/subscriptions/limits.ts'
import { fromUtf8, joinParts } from '#base/lib/bytes.ts'
import type { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import type { NumberSelector } from '#ethereum/rpc/decode/params.ts'
import type { TraceChainRequest } from '#ethereum/rpc/decode/subscription.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { CODE, failed, resultText, type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { exceeds } from '#ethereum/chain/client-settings.ts'
import { tooManyBlocks } from '#ethereum/rpc/server/size-errors.ts'
import { collectBody } from '#base/io/net/http.ts'
import { readThrough } from '#base/lib/byte-stream.ts'
import { asMessage, type MessageText } from '#ethereum/rpc/server/response-texts.ts'

const RETRY_PAUSE_MS = 250
const UNREAD_PAUSE_MS = 20
/** The text before and after the result in a response. */
const [BEFORE = '', AFTER = ''] = resultText('1', '|').split('|')
/** geth's numeric values of block tags, which appear in its error messages. */
const TAG_NUMBERS = { pending: -1, latest: -2, finalized: -3, safe: -4, earliest: -5 } as const

export interface TraceChainDeps {
  /** Executes a call within the subscriber's own request limits and returns its response. */
  readonly request: (call: Call, signal: AbortSignal) => Promise<MessageText>
  readonly clock: Clock
  /** Has one permit, for which the subscriptions of a connection wait before each block. */
  readonly turn: Semaphore
  /** Aborted when the subscription ends. */
  readonly signal: AbortSignal
}

export interface TraceReader {
  /** Returns true if the caller has received the subscription id and read everything sent so far. */
  isReady(): boolean
  notify(result: MessageText): void
}

interface Block {
  readonly number: string
  readonly hash: string
  readonly parentHash: string
  readonly transactions: readonly string[]
}

/**
 * Validates the block range of a `traceChain` subscription.
 *
 * @param blocksMax the longest range, or 0 for any
 * @returns a function that sends the traces. It rejects if a block cannot be read or is reorged out, or when
 *   the subscription ends.
 * @throws RpcFailure
 */
export async function openTraceChain(
  { start, end, config }: TraceChainRequest,
  deps: TraceChainDeps,
  blocksMax = 0,
): Promise<(reader: TraceReader) => Promise<void>> {
  const from = Number((await blockAt(start, deps)).number)
  const to = Number((await blockAt(end, deps)).number)
  if (from >= to)
    throw failed(
      'server',
      `end block (#${displayNumber(end)}) needs to come after start block (#${displayNumber(start)})`,
    )
  if (exceeds(to - from, blocksMax)) throw tooManyBlocks(blocksMax, from + 1)

  return async (reader) => {
    const { turn, signal } = deps
    let parent: Block | undefined
    for (let number = from + 1; number <= to; number++) {
      if ((await turn.acquire({ signal })) !== 'acquired') signal.throwIfAborted()
      const step = { number, parent, isLast: number === to, config }
      parent = await sendBlock(step, reader, deps).finally(() => turn.release())
    }
  }
}

/** Sends the traces of one block once the reader is ready, and returns the block. */
async function sendBlock(
  {
    number,
    parent,
    isLast,
    config,
  }: { number: number; parent: Block | undefined; isLast: boolean; config: unknown },
  { isReady, notify }: TraceReader,
  deps: TraceChainDeps,
): Promise<Block> {
  // Yield even after a block without transactions, so that other requests can run.
  do await deps.clock.sleep(isReady() ? 0 : UNREAD_PAUSE_MS, deps.signal)
  while (!isReady())

  const block = await withRetry(() => blockAt({ kind: 'number', number }, deps), deps)
  if (parent !== undefined && block.parentHash !== parent.hash)
    throw failed('server', `block #${number - 1} is no longer canonical`)

  // As in geth, the last block is always sent, which signals that the range is complete.
  if (block.transactions.length === 0 && !isLast) return block
  const traces = await tracesOf(block, config, deps)
  if (deps.signal.aborted && 'next' in traces) traces.cancel()
  deps.signal.throwIfAborted()
  notify(asMessage([[`{"block":"${block.number}","hash":"${block.hash}","traces":`], traces], false))
  return block
}

async function blockAt(selector: NumberSelector, deps: TraceChainDeps): Promise<Block> {
  const name = selector.kind === 'tag' ? selector.tag : quantityText(selector.number)
  const body = await resultOf('eth_getBlockByNumber', [name, false], deps)
  const block = JSON.parse(fromUtf8(await collectBody({ body })).slice(0, -AFTER.length)) as Block | null
  if (block === null) throw failed('server', `block #${displayNumber(selector)} not found`)
  return block
}

function displayNumber(selector: NumberSelector): number | bigint {
  return selector.kind === 'tag' ? TAG_NUMBERS[selector.tag] : (selector.exact ?? selector.number)
}

/**
 * Traces a block, and returns the traces followed by a closing brace, as `resultOf` does. A failure is
 * reported as in geth: an error instead of the first trace, and null for the remaining transactions.
 */
async function tracesOf(
  { hash, transactions }: Block,
  config: unknown,
  deps: TraceChainDeps,
): Promise<MessageText> {
  try {
    return await withRetry(() => resultOf('debug_traceBlockByHash', [hash, config], deps), deps)
  } catch (error) {
    if (!(error instanceof RpcFailure)) throw error
    return [
      JSON.stringify(transactions.map((txHash, i) => (i === 0 ? { txHash, error: error.message } : null))),
      AFTER,
    ]
  }
}

/** Repeats a read while it fails with the error code for an exceeded limit, for up to `BLOCK_READ_TIMEOUT_MS`. */
async function withRetry<T>(read: () => Promise<T>, { clock, signal }: TraceChainDeps): Promise<T> {
  const untilMs = clock.nowMs() + BLOCK_READ_TIMEOUT_MS
  for (;;) {
    try {
      return await read()
    } catch (error) {
      const isRetryable = error instanceof RpcFailure && error.error.code === CODE.limit
      if (!isRetryable || clock.nowMs() > untilMs) throw error
      await clock.sleep(RETRY_PAUSE_MS, signal)
    }
  }
}

/**
 * Executes a call and returns the JSON bytes of its result without parsing them. They are followed by the
 * brace that closes the response, because it cannot be removed from the end of a stream.
 *
 * @throws RpcFailure
 */
async function resultOf(
  method: string,
  params: readonly unknown[],
  { request, signal }: TraceChainDeps,
): Promise<MessageText> {
  const requestText = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
  const call = { idText: '1', method, params, requestText, notification: false }
  const response = await request(call, signal)

  // A streamed response always has a result, because errors are never streamed.
  if ('next' in response) return (await readThrough(response, BEFORE, BEFORE.length)).rest
  const bytes = joinParts(response)
  if (String.fromCharCode(...bytes.subarray(0, BEFORE.length)) === BEFORE)
    return [bytes.subarray(BEFORE.length)]
  throw new RpcFailure((JSON.parse(fromUtf8(bytes)) as { readonly error: RpcError }).error)
}
