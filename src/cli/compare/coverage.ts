/**
 * Tracks which methods and tracers `drover compare` has compared. A method counts only once it has returned a
 * result, because two equal errors do not show that the results would be equal.
 */
import { createPrng } from '#base/lib/prng.ts'
import { type Call, nameOf } from '#ethereum/rpc/compare/calls.ts'
import { EMPTY_BLOCK, exampleCalls, METHOD_NAMES, whyNoExample } from '#ethereum/rpc/compare/example-calls.ts'
import type { Outcome } from './outcome.ts'

/**
 * Methods, tracers (written as `debug_traceCall:callTracer`) and namespaces that were not compared for the
 * same reason.
 */
export interface NotCompared {
  readonly reason: string
  readonly names: readonly string[]
}

/** Tracks the methods and tracers that have not been compared. */
export class Coverage {
  /** Why each name has not been compared yet. */
  readonly #reasons = new Map<string, string>()

  /**
   * Starts with every method and tracer as not compared.
   *
   * @param unsent the reason to report for a method or tracer that no call has used
   */
  constructor(unsent: string) {
    for (const method of METHOD_NAMES) {
      const names = exampleCalls(method, EMPTY_BLOCK, createPrng(0)).map(nameOf)
      for (const name of names.length > 0 ? names : [method])
        this.#reasons.set(name, whyNoExample(method) ?? unsent)
    }
  }

  /** Adds the namespaces in which Drover knows no method, from the node's result of `rpc_modules`. */
  addModules(modules: unknown): void {
    if (!modules) this.#reasons.set('other namespaces', 'the node does not answer rpc_modules')
    for (const namespace of Object.keys(modules ?? {}))
      if (!METHOD_NAMES.some((method) => method.startsWith(`${namespace}_`)))
        this.#reasons.set(`${namespace}_*`, 'the node has this namespace, but Drover knows no read in it')
  }

  /** Marks the call's method or tracer as compared, or else updates the reason why it has not been. */
  record(call: Call, verdict: Outcome): void {
    const name = nameOf(call)
    const reason = whyNotCompared(verdict)
    if (reason === undefined) this.#reasons.delete(name)
    else if (this.#reasons.has(name)) this.#reasons.set(name, reason)
  }

  notCompared(): NotCompared[] {
    const groups = Map.groupBy(this.#reasons.keys(), (name) => this.#reasons.get(name) as string)
    return [...groups].map(([reason, names]) => ({ reason, names: names.sort() }))
  }
}

/**
 * Returns why an outcome does not count as a comparison of the method, or undefined if it does. An unexpected
 * difference always counts. So do replies that are equal, or differ only by the node's dialect, unless they
 * are errors or empty.
 */
function whyNotCompared(verdict: Outcome): string | undefined {
  if (verdict.kind === 'different') return undefined
  if (verdict.kind === 'refused') return 'the gateway refused it'
  if (verdict.kind === 'forwarded') return 'the gateway forwarded it'
  if (verdict.kind === 'skipped') return verdict.reason
  if (verdict.kind === 'known' && verdict.reason !== 'dialect') return `known difference ${verdict.reason}`
  return verdict.isEmpty ? 'both returned only errors or empty results' : undefined
}
