/**
 * One comparison of the *self-check*, with which a gateway tests in the background that replicas answer as
 * the node does. It sends a call to some replicas and to one node, and judges the replies as `drover compare`
 * does.
 *
 * The replicas are asked first. The node gets only a call that they have served with a small result, so a check never
 * makes it build a huge trace (P11 in docs/internals/promises.md).
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { ownCall } from '#gateway/calls/calls.ts'
import { encodeCall, type ForwardRequest, requestMaster } from '#gateway/forward/master-request.ts'
import { masterStatus } from '#gateway/forward/master-selector.ts'
import { isCloseEstimate } from '#ethereum/chain/call-profile.ts'
import { toCheck } from '#gateway/forward/pin.ts'
import type { Clock } from '#base/io/clock.ts'
import { collectBody } from '#base/io/net/http.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Link } from '#cluster/link/client.ts'
import { type Call, hasSameInputs, pinCall, type Reply } from '#ethereum/rpc/compare/calls.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { type Difference, judgeResults, type Verdict } from '#ethereum/rpc/compare/judge.ts'
import { waitingForState } from '#ethereum/rpc/server/envelope.ts'
import { textOf } from '#ethereum/rpc/server/response.ts'
import { traceFormatIn } from '#gateway/routing/endpoint-settings.ts'
import { clientOf } from '#gateway/routing/members.ts'
import { classifyError, isAboutTheServer, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'

/**
 * The largest result that is compared. It is limited because both results are parsed on the gateway's event
 * loop.
 */
const RESULT_BYTES_MAX = 8 * 1024 * 1024
const TIMEOUT_MS = 30_000
/** How long, and in which steps, a check waits for its node to reach the served head. */
const CATCH_UP = { maxMs: 1_000, stepMs: 50 }
/**
 * The calls that a node serves for one call that is pinned to the served chain: the call itself, and two
 * reads with which its master checks that the node is on that chain.
 */
const CALLS_PER_PINNED_CALL = 3

export interface Mismatch extends Difference {
  /** The call as it was sent, with a number in place of `latest`. */
  readonly call: Call
  /**
   * The names of the replicas that differ. It is empty if none agrees with the node, because the fault is
   * then not theirs alone. The exception is that all of them are already in `Sides.suspects`.
   */
  readonly replicas: readonly string[]
  /** The links to all replicas that differ. */
  readonly differing: readonly Link[]
}

/** The replicas to ask, and the head at which to ask them. */
export interface Sides {
  readonly head: HeadContext
  readonly replicas: readonly Link[]
  /**
   * The names of the replicas that have differed while others agreed with the node. The outcome is `same`
   * only if each of them agrees.
   */
  readonly suspects: readonly string[]
}

export class Check {
  /**
   * The load that this check has put on nodes: the number of calls, including the replicas' fetches, and the
   * time that its own calls took.
   */
  readonly cost = { calls: 0, ms: 0 }
  readonly master: Link
  readonly #clock: Clock
  readonly #signal: AbortSignal

  constructor(master: Link, clock: Clock, signal: AbortSignal) {
    this.master = master
    this.#clock = clock
    this.#signal = signal
  }

  /**
   * Compares the replicas' replies to a call with the node's.
   *
   * @returns `same` if they agree; a mismatch if they differ on the same chain; `moved` if they differ, but
   * the call reads the head and may have had other inputs on each side; `abstains` if the node does not serve
   * such a call; undefined if the replies prove nothing
   */
  async compare(
    given: Call,
    { head, replicas, suspects }: Sides,
  ): Promise<Mismatch | 'same' | 'moved' | 'abstains' | undefined> {
    const call = pinCall(given, { latest: quantityText(head.head.number) })

    // Skip a trace if the replicas use different trace formats. They report that misconfiguration themselves.
    const formats = hasTraceFormat(call.method) ? replicas.map(traceFormatOf) : []
    const [traceFormat, otherFormat] = new Set(formats)
    if (otherFormat !== undefined) return undefined

    // Ask the replicas, and group them by reply so that each distinct reply is parsed and judged once.
    const texts = await Promise.all(replicas.map((replica) => this.#textFrom(replica, call, head)))
    const answers: { readonly from: readonly Link[]; readonly reply: Reply }[] = []
    for (const [text, from] of Map.groupBy(replicas, (_, i) => texts[i])) {
      if (text !== undefined) answers.push({ from, reply: parseReply(text) })
    }
    if (answers.length === 0) return undefined

    // Ask the node. Only after a difference, ask again with the call pinned to the served chain, because pinning
    // costs two more calls.
    const judgeAll = (nodeReply: Reply | undefined) =>
      answers.map(({ from, reply }) => ({ from, outcome: nodeReply && this.#judge(call, nodeReply, reply) }))
    await this.#waitForNode(head)
    const reply = await this.askNode({ ...call, traceFormat })
    if (isLasting(reply?.error)) return 'abstains'

    let judged = judgeAll(reply)
    if (judged.some(({ outcome }) => outcome?.kind === 'different'))
      judged = judgeAll(await this.askNode({ ...call, traceFormat, at: toCheck(head.head) }))

    const { agreeing, differing } = splitByOutcome(judged)

    // Without a difference, the check passes only if some replica agrees, and so does every suspect.
    const someAgree = agreeing.length > 0
    const [first] = differing
    if (first === undefined)
      return someAgree && suspects.every((name) => agreeing.includes(name)) ? 'same' : undefined

    // A difference proves nothing if the two sides may have run the call with different inputs.
    const askDiffering = (other: Call) => this.askReplica(first.replica, other, head)
    if (!(await hasSameInputs(call, head.head.hash, [askDiffering, (other) => this.askNode(other)])))
      return 'moved'

    // Blame the differing replicas only if another replica agrees with the node, or if all are already
    // suspects.
    const names = differing.map(({ replica }) => replica.member.name).sort()
    const isLimitedToThem = someAgree || names.every((name) => suspects.includes(name))
    const links = differing.map(({ replica }) => replica)
    return { ...first.difference, call, replicas: isLimitedToThem ? names : [], differing: links }
  }

  /** Judges two replies. At a block without trusted rules, estimates need only be close. */
  #judge(call: Call, node: Reply, replica: Reply): Verdict {
    const isPortable = masterStatus(this.master.lastStatus()?.status)?.rules !== undefined
    const isClose =
      isPortable && call.method === 'eth_estimateGas' && isCloseEstimate(node.result, replica.result)
    return isClose ? { kind: 'same' } : judgeResults(call, node, replica)
  }

  /** Waits a moment if the node lacks the head, because nodes get each block at slightly different times. */
  async #waitForNode({ head }: HeadContext): Promise<void> {
    const untilMs = this.#clock.nowMs() + CATCH_UP.maxMs
    while ((clientOf(this.master)?.number ?? 0) < head.number && this.#clock.nowMs() < untilMs)
      await this.#clock.sleep(CATCH_UP.stepMs, this.#signal)
  }

  /**
   * Sends a call to a replica. Returns undefined if the replica does not serve it itself, or if its response
   * is too large.
   */
  async askReplica(replica: Link, call: Call, head: HeadContext): Promise<Reply | undefined> {
    const text = await this.#textFrom(replica, call, head)
    return text === undefined ? undefined : parseReply(text)
  }

  /**
   * Sends a call to the node. Returns undefined if the node does not respond, or lacks the block `call.at`.
   */
  async askNode(call: ForwardRequest): Promise<Reply | undefined> {
    const clock = this.#clock
    const caller = { signal: this.#signal }
    const startMs = this.#clock.nowMs()

    // Mark the call as trusted. A master otherwise rejects a call whose work the node cannot limit, and it
    // cannot tell that the code in a self-check's call is only a few instructions long.
    const body = encodeCall(call.method, call.params, { ...call, isTrusted: true, cause: 'sample' })
    const { value } = await requestMaster(this.master, body, {
      untilMs: startMs + TIMEOUT_MS,
      caller,
      clock,
    })

    this.cost.calls += call.at === undefined ? 1 : CALLS_PER_PINNED_CALL
    this.cost.ms += clock.nowMs() - startMs
    return value && { [value.kind]: JSON.parse(value.json) }
  }

  /** Returns the text of a replica's reply, or undefined in the same cases as `askReplica`. */
  async #textFrom(replica: Link, { method, params }: Call, head: HeadContext): Promise<string | undefined> {
    // Make the call wait for any missing state, so that the fetches count towards the cost. A replica does
    // not report what it prefetches after a call.
    const body = utf8(waitingForState(ownCall(method, params)))
    const caller = {
      signal: this.#signal,
      surcharge: (fetches: number) => {
        this.cost.calls += fetches
      },
    }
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

/** Lists the names of the replicas that agree with the node, and the replicas that differ. */
function splitByOutcome(
  judged: readonly { readonly from: readonly Link[]; readonly outcome: Verdict | undefined }[],
) {
  const agreeing: string[] = []
  const differing: { readonly replica: Link; readonly difference: Difference }[] = []
  for (const { from, outcome } of judged) {
    for (const replica of from) {
      if (outcome?.kind === 'same') agreeing.push(replica.member.name)
      else if (outcome?.kind === 'different') differing.push({ replica, difference: outcome })
    }
  }
  return { agreeing, differing }
}

/** Returns true for a node's error that is no revert, and that another try would not change. */
function isLasting(error: Reply['error']): boolean {
  if (error === undefined || error.code === CODE.reverted) return false
  const kind = classifyError(error)
  return kind === 'unsupported' || !(isAboutTheServer(kind) || isMissingData(kind))
}

function traceFormatOf(replica: Link) {
  const status = replica.lastStatus()?.status
  return traceFormatIn(status?.kind === 'status' ? status.settings : undefined)
}

function parseReply(text: string): Reply {
  const { result, error } = JSON.parse(text) as Reply
  return error === undefined ? { result } : { error }
}
