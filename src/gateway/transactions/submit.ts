/**
 * Broadcasts a raw transaction to the execution client of every live master, because any of them may build
 * the next block. The clients at the head determine the response. A lagging client accepts nonces that are
 * already used, so its acceptance counts only if no client at the head responds.
 */
import type { Clock } from '#io/clock.ts'
import type { Asker } from '#link/requests.ts'
import { FORWARD_HEDGE_MS } from '#gateway/limits.ts'
import { askMaster, bodyOf, type Forwarded, ownRefusal } from '#gateway/forward/ask-master.ts'
import type { Masters } from '#gateway/forward/masters.ts'
import type { Endpoint } from '#gateway/forward/endpoint.ts'
import { CODE } from '#rpc/errors.ts'
import { placeOf, transactionHash } from './signed.ts'

const ALREADY_KNOWN = /^already known|already imported|AlreadyKnown/i
/** The only final rejection: a block includes this transaction, or another one with its nonce. */
export const NONCE_USED = /nonce too low/i
/** Rejections that reflect one execution client's pool or settings rather than the transaction itself. */
const OF_ONE_POOL =
  /txpool is full|^transaction underpriced|below minimum|limit (exceeded|reached)|configured cap|not supported/i
export const RELAYS_AWAY = ownRefusal({
  code: CODE.limit,
  message: 'no private relay responded, try again',
})
const UNSIGNED = ownRefusal({ code: CODE.invalidParams, message: 'not a signed transaction' })
const NO_RELAY = ownRefusal({
  code: CODE.server,
  message: 'this gateway has no private relay: the transaction was not sent',
})

/**
 * Submits a transaction. Resolves to undefined if no master is available or the outcome is unknown. An
 * already known transaction counts as accepted.
 */
export type Submit = (
  params: unknown,
  untilMs: number,
  user?: Pick<Asker, 'client' | 'explain'>,
) => Promise<Forwarded | undefined>

export function createSubmit({
  masters,
  clock,
}: {
  readonly masters: Masters
  readonly clock: Clock
}): Submit {
  return async (params, untilMs, { client, explain } = {}) => {
    const leading = await masters.wait(masters.atHead, untilMs)
    const [first] = leading
    const links = [...leading, ...masters.alive().filter((link) => !leading.includes(link))]
    const body = bodyOf('eth_sendRawTransaction', params)
    for (const { member } of links) explain?.(`sent to the execution client of ${member.name}`)
    const answers = links.map((): Forwarded | undefined => undefined)
    const changed = new Set<() => void>()
    let open = links.length
    let leadingOpen = leading.length
    // Use a fresh signal, so that every master receives the transaction even if the caller disconnects.
    const asker: Asker = { signal: new AbortController().signal, client }
    for (const [i, link] of links.entries())
      void askMaster(link, body, { untilMs, asker, clock }).then((answer) => {
        answers[i] = answer && knownIsAccepted(answer, params)
        open--
        if (i < leading.length) leadingOpen--
        for (const look of changed) look()
      })

    /** Returns the best response of the execution clients at the head: an acceptance if there is one. */
    const ofLeading = (): Forwarded | undefined => best(answers.slice(0, leading.length))
    // Reads of `pending` go to the first master, so wait for it: a caller that has the hash must find the
    // transaction counted there.
    await until(() => open === 0 || (first !== undefined && answers[0]?.kind === 'result'), {
      changed,
      clock,
      timeMs: FORWARD_HEDGE_MS,
    })
    // A rejection waits for the other clients at the head: a caller that receives it must not find the
    // transaction in a block later.
    const isDecided = (): boolean => {
      const said = ofLeading()
      if (said === undefined) return open === 0 || best(answers)?.kind === 'result'
      return said.kind === 'result' || leadingOpen === 0 || NONCE_USED.test(said.json)
    }
    await until(isDecided, { changed, clock, timeMs: Math.max(0, untilMs - clock.nowMs()) })
    const said = ofLeading() ?? best(answers)
    // A client at the head whose response was lost may have accepted it, and a caller that receives a
    // rejection may sign another transaction.
    const isOpen = answers.slice(0, leading.length).includes(undefined)
    return isOpen && said?.kind === 'error' && !NONCE_USED.test(said.json) ? undefined : said
  }
}

/**
 * Returns a `Submit` that sends a raw transaction to all private relays and never to a master. The first
 * acceptance is the response.
 */
export function createPrivateSubmit(relays: readonly Endpoint[]): Submit {
  return async (params, untilMs, { client, explain } = {}) => {
    if (relays.length === 0) return NO_RELAY
    if (placeOf(params) === undefined) return UNSIGNED
    explain?.(`sent to ${relays.length} private relays`)
    const accepted = Promise.withResolvers<Forwarded>()
    const hash = JSON.stringify(transactionHash(params))
    const answers = relays.map(async (relay) => {
      const said = await relay.ask('eth_sendRawTransaction', params, {
        untilMs,
        asker: { signal: new AbortController().signal, client },
      })
      const answer = said && knownIsAccepted(said, params)
      if (answer?.kind !== 'result') return answer
      if (answer.json.toLowerCase() !== hash) return undefined
      accepted.resolve(answer)
      return answer
    })
    return Promise.race([accepted.promise, Promise.all(answers).then((all) => best(all) ?? RELAYS_AWAY)])
  }
}

/** Returns an acceptance if there is one, otherwise the most informative rejection. */
function best(answers: readonly (Forwarded | undefined)[]): Forwarded | undefined {
  const rank = (answer: Forwarded): number => {
    const message = messageIn(answer)
    if (message === undefined) return 0
    return NONCE_USED.test(message) ? 1 : OF_ONE_POOL.test(message) ? 3 : 2
  }
  return answers.filter((answer) => answer !== undefined).sort((a, b) => rank(a) - rank(b))[0]
}

/** Returns the error message of a rejection, or undefined for an acceptance. */
export function messageIn({ kind, json }: Forwarded): string | undefined {
  return kind === 'error' ? String(JSON.parse(json).message) : undefined
}

/** Resolves when `isDone` returns true or the time is up. It is re-evaluated on every change. */
async function until(
  isSo: () => boolean,
  parts: { readonly changed: Set<() => void>; readonly clock: Clock; readonly timeMs: number },
): Promise<void> {
  if (isSo()) return
  const { promise, resolve } = Promise.withResolvers<void>()
  const look = (): void => {
    if (isSo()) resolve()
  }
  const timer = parts.clock.after(parts.timeMs, resolve)
  parts.changed.add(look)
  await promise
  timer.cancel()
  parts.changed.delete(look)
}

function knownIsAccepted(answer: Forwarded, params: unknown): Forwarded {
  const message = messageIn(answer)
  const isKnown = typeof message === 'string' && ALREADY_KNOWN.test(message)
  const hash = isKnown ? transactionHash(params) : undefined
  return hash === undefined ? answer : { kind: 'result', json: JSON.stringify(hash) }
}
