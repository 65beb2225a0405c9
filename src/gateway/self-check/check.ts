/**
 * One check: sends a call to some replicas and to one node, and judges the replies as `drover compare` does.
 *
 * The replicas are asked first. The node gets only a call that they have served with a small result, so a check never
 * makes it build a huge trace (P11 in docs/internals/promises.md).
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { ownCall } from '#gateway/calls/calls.ts'
import { encodeCall, type ForwardRequest, requestMaster } from '#gateway/forward/master-request.ts'
import { toCheck } from '#gateway/forward/pin.ts'
import type { Clock } from '#base/io/clock.ts'
import { collectBody } from '#base/io/net/http.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Link } from '#cluster/link/client.ts'
import { type Call, hasSameInputs, pinCall, type Reply } from '#ethereum/rpc/compare/calls.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { type Difference, judgeResults } from '#ethereum/rpc/compare/judge.ts'
import { waitingForState } from '#ethereum/rpc/server/envelope.ts'
import { textOf } from '#ethereum/rpc/server/response.ts'
import { traceFormatIn } from '#gateway/routing/endpoint-settings.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'

/** Both results are parsed on the gateway's event loop. */
const RESULT_BYTES_MAX = 8 * 1024 * 1024
const TIMEOUT_MS = 30_000

export interface Mismatch extends Difference {
  /** The call as it was sent, with a number in place of `latest`. */
  readonly call: Call
  /** The names of the replicas that differ, if others agree with the node. */
  readonly replicas: readonly string[]
}

interface Sides {
  readonly head: HeadContext
  readonly replicas: readonly Link[]
  /** The names of the replicas that have differed alone. Only their own answers can clear them. */
  readonly suspects: readonly string[]
}

export class Check {
  /** The calls that the check has caused at nodes, and the time for which it has waited for its own. */
  readonly cost = { calls: 0, ms: 0 }
  readonly #master: Link
  readonly #clock: Clock
  readonly #signal: AbortSignal

  constructor(master: Link, clock: Clock, signal: AbortSignal) {
    this.#master = master
    this.#clock = clock
    this.#signal = signal
  }

  /**
   * Returns a mismatch only if both sides were on one chain, and `moved` if a call that reads the head has differed
   * but may have had other inputs. Returns undefined if the replies prove nothing.
   */
  async compare(
    given: Call,
    { head, replicas, suspects }: Sides,
  ): Promise<Mismatch | 'same' | 'moved' | undefined> {
    const call = pinCall(given, { latest: quantityText(head.head.number) })
    // Replicas themselves report a node or a setting with another trace format.
    const formats = hasTraceFormat(call.method) ? replicas.map(traceFormatOf) : []
    const [traceFormat, otherFormat] = new Set(formats)
    if (otherFormat !== undefined) return undefined
    const texts = await Promise.all(replicas.map((replica) => this.#textFrom(replica, call, head)))
    const answers = [...Map.groupBy(replicas, (_, i) => texts[i])].flatMap(([text, from]) =>
      text === undefined ? [] : { from, reply: parseReply(text) },
    )
    if (answers.length === 0) return undefined
    const judgeAll = (theirs: Reply | undefined) =>
      answers.map(({ from, reply }) => ({ from, verdict: theirs && judgeResults(call, theirs, reply) }))
    let judged = judgeAll(await this.askNode({ ...call, traceFormat }))
    // Pinning a call to the served chain costs two more, so only a mismatch is worth it.
    if (judged.some(({ verdict }) => verdict?.kind === 'different'))
      judged = judgeAll(await this.askNode({ ...call, traceFormat, at: toCheck(head.head) }))
    const someAgree = judged.some(({ verdict }) => verdict?.kind === 'same')
    const differing = judged.flatMap(({ from, verdict }) =>
      verdict?.kind === 'different' ? from.map((replica) => ({ replica, verdict })) : [],
    )
    const [first] = differing
    const agrees = (name: string): boolean =>
      judged.some(
        ({ from, verdict }) => verdict?.kind === 'same' && from.some(({ member }) => member.name === name),
      )
    if (first === undefined) return someAgree && suspects.every(agrees) ? 'same' : undefined
    const ours = (other: Call) => this.askReplica(first.replica, other, head)
    if (!(await hasSameInputs(call, head.head.hash, [ours, (other) => this.askNode(other)]))) return 'moved'
    const names = differing.map(({ replica }) => replica.member.name).sort()
    const isAlone = someAgree || names.every((name) => suspects.includes(name))
    return { ...first.verdict, call, replicas: isAlone ? names : [] }
  }

  /** Returns undefined if the replica does not serve the call itself, or if its response is too large. */
  async askReplica(replica: Link, call: Call, head: HeadContext): Promise<Reply | undefined> {
    const text = await this.#textFrom(replica, call, head)
    return text === undefined ? undefined : parseReply(text)
  }

  /** Returns undefined if the node does not respond, or lacks the block `at`. */
  async askNode(call: ForwardRequest): Promise<Reply | undefined> {
    const clock = this.#clock
    const caller = { signal: this.#signal }
    const startMs = this.#clock.nowMs()
    // The gate cannot tell that the code of an example is only a few instructions long.
    const body = encodeCall(call.method, call.params, { ...call, isTrusted: true, cause: 'sample' })
    const { value } = await requestMaster(this.#master, body, {
      untilMs: startMs + TIMEOUT_MS,
      caller,
      clock,
    })
    this.cost.calls += call.at === undefined ? 1 : 3
    this.cost.ms += clock.nowMs() - startMs
    return value && { [value.kind]: JSON.parse(value.json) }
  }

  async #textFrom(replica: Link, { method, params }: Call, head: HeadContext): Promise<string | undefined> {
    // A replica reports the state that it fetches while the call waits, but not what it prefetches afterwards.
    const body = utf8(waitingForState(ownCall(method, params)))
    const caller = { signal: this.#signal, surcharge: (fetches: number) => void (this.cost.calls += fetches) }
    const outcome = await replica.request({ head, body, deadlineMs: TIMEOUT_MS }, caller)
    if (outcome.kind !== 'response') return undefined
    const { items, free } = outcome.response
    const [item] = items
    try {
      if (item === undefined || item.kind === 'forward' || item.kind === 'silent' || item.kind === 'retry')
        return undefined
      const bytes = await collectBody({ body: textOf(item) }, RESULT_BYTES_MAX)
      return bytes.length > RESULT_BYTES_MAX ? undefined : fromUtf8(bytes)
    } catch (error) {
      if (faultCode(error) === undefined) throw error
      return undefined // the stream is too long, or was lost
    } finally {
      free?.()
    }
  }
}

function traceFormatOf(replica: Link) {
  const status = replica.lastStatus()?.status
  return traceFormatIn(status?.kind === 'status' ? status.settings : undefined)
}

function parseReply(text: string): Reply {
  const { result, error } = JSON.parse(text) as Reply
  return error === undefined ? { result } : { error }
}
