/**
 * Linearizability checker for histories of key-value operations (Herlihy and Wing, 1990).
 *
 * It searches depth first for a valid order (Wing and Gong, 1993), and never revisits the same set of
 * linearized operations with the same value (Lowe, 2017). Keys are independent. Their searches are
 * interleaved, so that one expensive key cannot hide an obvious violation on another.
 */

/** One operation in a history. Every key starts with the value ''. */
export interface Operation {
  readonly key: string
  readonly calledAt: number
  /** Undefined if no response arrived: the operation may take effect at any later time, or never. */
  readonly returnedAt: number | undefined
  /** Reports whether the response is consistent with this current value. If absent, any value is. */
  readonly needs?: (value: string) => boolean
  /** Returns the value after the operation. Absent for reads. */
  readonly makes?: (value: string) => string
}

export type Linearizability<O> =
  | { readonly kind: 'linearizable' }
  /** No order is consistent with all operations up to the return of `stuck`. */
  | { readonly kind: 'violated'; readonly stuck: O }
  /** The search reached its step limit. */
  | { readonly kind: 'undecided' }

const STEPS_MAX = 10_000_000
const TURN_STEPS = 1_000

/** Checks whether a history is linearizable. Operations whose intervals touch count as concurrent. */
export function checkHistory<O extends Operation>(history: readonly O[]): Linearizability<O> {
  const searches = new Set([...Map.groupBy(history, ({ key }) => key).values()].map(search))
  for (let steps = 0; searches.size > 0; steps += searches.size * TURN_STEPS) {
    if (steps > STEPS_MAX) return { kind: 'undecided' }
    for (const each of searches) {
      const { done, value: stuck } = each.next()
      if (stuck !== undefined) return { kind: 'violated', stuck }
      if (done) searches.delete(each)
    }
  }
  return { kind: 'linearizable' }
}

/** A search state: all operations with an index below `called` are linearized, except those in `open`. */
interface SearchState {
  readonly called: number
  readonly open: readonly number[]
  readonly value: string
}

/**
 * Searches the history of one key, yielding periodically. Returns undefined if a valid order exists, and
 * otherwise the operation at which the search got stuck.
 */
function* search<O extends Operation>(ofKey: readonly O[]): Generator<undefined, O | undefined> {
  const operations = ofKey.toSorted((a, b) => a.calledAt - b.calledAt)
  const at = (i: number): O => operations[i] as O
  const endOf = (i: number): number => at(i).returnedAt ?? Number.MAX_VALUE
  const seen = new Set<string>()
  const stack: SearchState[] = [{ called: 0, open: [], value: '' }]
  let furthest: number | undefined
  for (let position = stack.pop(), steps = 1; position !== undefined; position = stack.pop(), steps++) {
    if (steps % TURN_STEPS === 0) yield
    const { value } = position
    const open = [...position.open]
    let { called } = position
    // An operation may come next if it was called before any remaining operation returned.
    let deadline = Math.min(Number.MAX_VALUE, ...open.map(endOf))
    for (; called < operations.length && at(called).calledAt <= deadline; called++) {
      open.push(called)
      deadline = Math.min(deadline, endOf(called))
    }
    if (deadline === Number.MAX_VALUE) return undefined
    const name = `${called} ${open.join()} ${value}`
    if (seen.has(name)) continue
    seen.add(name)
    if (furthest === undefined || deadline > endOf(furthest))
      furthest = open.find((i) => endOf(i) === deadline)
    const candidates = open.filter((i) => at(i).needs?.(value) ?? true)
    // A read that is valid now does not affect the other operations, so no other choice can be better.
    const read = candidates.find((i) => at(i).makes === undefined)
    for (const i of read === undefined ? candidates.sort((a, b) => endOf(b) - endOf(a)) : [read])
      stack.push({ called, open: open.filter((other) => other !== i), value: at(i).makes?.(value) ?? value })
  }
  return at(furthest ?? 0)
}
