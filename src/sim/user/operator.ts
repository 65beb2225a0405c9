/**
 * Simulated operators. A maintenance operator requests a lease from one master as `drover maintain` does,
 * stalls its execution client for a while, and releases the lease, retrying if a response is lost. A fencing
 * operator fences a dishonest master.
 */
import { proveRequest } from '#net/admin-auth.ts'
import { messageOf } from '#lib/fault.ts'
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import type { MaintenanceWatch } from '#sim/checker/one-maintenance.ts'
import { operatorUrl, SECRET } from '#sim/cluster/addresses.ts'
import { createHttpClient } from '#sim/net/http.ts'
import type { Network } from '#sim/net/network.ts'
import type { Life, Program } from '#sim/world/life.ts'
import { aborted } from '#lib/abort.ts'
import type { Lying } from '#sim/fault/liar.ts'

export interface OperatorParts {
  readonly network: Network
  readonly master: string
  /** Pauses the execution client until `resume` is called. */
  readonly stall: () => void
  readonly goOn: () => void
  readonly watch: MaintenanceWatch
  /** While this returns true, the operator starts no new maintenance. */
  readonly isOver: () => boolean
}

const BETWEEN_MS = { min: 100, max: 900 }
/**
 * Duration of the work. It sometimes exceeds the restart time of a killed master, which the lease must
 * survive.
 */
const WORK_MS = { min: 50, max: 1_800 }
const HEARD_EVERY_MS = 150
const TIMEOUT_MS = 3_000
const RESPONSE_BYTES_MAX = 100_000

interface Answer {
  readonly status: number
  readonly value: Readonly<Record<string, unknown>>
}

export function operatorProgram(parts: OperatorParts): Program {
  const { master, watch } = parts
  return async (life) => {
    const random = life.random.child('maintenance')
    const pause = ({ min, max }: { readonly min: number; readonly max: number }): Promise<void> =>
      life.clock.sleep(min + random.unit() * (max - min), life.signal).catch(() => {}) // aborted: the loop ends
    while (!life.signal.aborted) {
      await pause(BETWEEN_MS)
      if (parts.isOver()) continue
      const begun = await ask(life, parts, { do: 'begin', reason: 'a test', alarmAfterMs: 60_000 })
      const lease = begun?.status === 200 ? String(begun.value['lease']) : undefined
      if (lease === undefined) continue
      watch.began(master)
      if (random.chance(0.7)) parts.stall()
      const untilMs = life.clock.nowMs() + WORK_MS.min + random.unit() * (WORK_MS.max - WORK_MS.min)
      while (life.clock.nowMs() < untilMs && !life.signal.aborted) {
        void ask(life, parts, undefined, `?lease=${lease}`)
        await pause({ min: HEARD_EVERY_MS, max: HEARD_EVERY_MS })
      }
      parts.goOn()
      watch.worked(master)
      // Repeat the request until the feed shows the lease as closed: the master may be down or may have lost
      // the request.
      while ((await isOpen(life, parts, lease)) && !life.signal.aborted) {
        await ask(life, parts, { do: 'end', lease })
        await pause({ min: HEARD_EVERY_MS, max: HEARD_EVERY_MS })
      }
      watch.ended(master)
    }
  }
}

export function fencingProgram(
  lying: Lying,
  {
    network,
    masters,
    fenced,
  }: { readonly network: Network; readonly masters: readonly string[]; readonly fenced: () => void },
): Program {
  return async (life) => {
    const fence = { master: masters[lying.liar], from: lying.from }
    await life.clock.sleep(lying.fenceAtMs)
    for (let turn = 0; !life.signal.aborted; turn++) {
      const master = masters[turn % masters.length] as string
      const answer = await send(life, { network, master }, fence, '/fence')
      if (answer?.status === 200) break
      fence.from = Number(/pass --from (\d+)/.exec(answer?.text ?? '')?.[1] ?? fence.from)
      await life.clock.sleep(HEARD_EVERY_MS)
    }
    fenced()
    await aborted(life.signal)
  }
}

/**
 * Reports whether the lease is open on the feed, as far as the master has read it. Returns true if the master
 * is unreachable or not ready.
 */
async function isOpen(life: Life, parts: OperatorParts, lease: string): Promise<boolean> {
  const status = await ask(life, parts, undefined, `?lease=${lease}`)
  if (status?.value['ready'] !== true) return true
  return (status.value['open'] as readonly { readonly lease: string }[]).some((one) => one.lease === lease)
}

/** Sends a request to the master's maintenance endpoint. Returns undefined if no usable response arrives. */
async function ask(
  life: Life,
  parts: OperatorParts,
  body: object | undefined,
  query = '',
): Promise<Answer | undefined> {
  const answer = await send(life, parts, body, `/maintenance${query}`)
  // A master that restarted after issuing the challenge rejects the proof with a plain-text 401.
  return answer === undefined || answer.status === 401
    ? undefined
    : { status: answer.status, value: JSON.parse(answer.text) }
}

async function send(
  life: Life,
  { network, master }: Pick<OperatorParts, 'network' | 'master'>,
  body: object | undefined,
  target: string,
): Promise<{ readonly status: number; readonly text: string } | undefined> {
  const method = body === undefined ? 'GET' : 'POST'
  const text = body === undefined ? '' : JSON.stringify(body)
  const http = createHttpClient(life, network)
  const request = (more: Readonly<Record<string, string>>) =>
    http.request(`${operatorUrl(master)}${target}`, {
      method,
      headers: { 'content-type': 'application/json', ...more },
      ...(body !== undefined && { body: text }),
      timeoutMs: TIMEOUT_MS,
      responseBytesMax: RESPONSE_BYTES_MAX,
    })
  try {
    const { headers } = await request({})
    const signed = { method, target, body: utf8(text) }
    const response = await request({
      authorization: proveRequest(headers['www-authenticate'], SECRET, signed) ?? '',
    })
    return { status: response.status, text: fromUtf8(response.body) }
  } catch (thrown) {
    life.log.debug('request to master failed', { master, reason: messageOf(thrown) })
    return undefined
  }
}
