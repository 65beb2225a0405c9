/**
 * Derives from the findings about portable calls the keys that a master reports as *refuted*
 * (docs/internals/portable-calls.md#sampling). Replicas forward the calls that have such a key.
 *
 * Each finding refutes its own key. Several findings refute more, but those of one caller only that caller's calls:
 * - several inputs to a function refute that function;
 * - unrelated differences *suspend* portable calls, because they suggest that the chain differs in a way that
 *   replicas cannot detect.
 */
import { callerKeyOf, someInputsKey, SUSPENDED } from '#ethereum/evm/portable/samples.ts'
import type { Finding } from '#cluster/link/findings/finding-set.ts'
import type { Refutation } from '#cluster/link/findings/refutation.ts'

/** How many inputs refute a function for their caller, and how many callers refute it for all. */
const INPUTS_MAX = 3
/** How many unrelated differences of different callers within an hour suspend portable calls. */
const DIFFERENCES_MAX = 5
const HOUR_MS = 3_600_000

/** Lists the refuted keys. @param findings oldest first */
export function refutedKeys(findings: readonly Finding<Refutation>[]): string[] {
  const keys = new Set(findings.map(({ key }) => key))

  const byFunction = Map.groupBy(findings, ({ evidence }) => evidence.ofFunction)
  for (const [ofFunction, inputs] of byFunction) {
    if (ofFunction === undefined) continue
    keys.add(someInputsKey(ofFunction))

    const byCaller = Map.groupBy(inputs, ({ evidence }) => evidence.caller)
    if (byCaller.size >= INPUTS_MAX) keys.add(ofFunction)
    for (const [caller, own] of byCaller)
      if (own.length >= INPUTS_MAX) keys.add(callerKeyOf(ofFunction, caller))
  }

  if (hasUnrelatedDifferences(findings)) keys.add(SUSPENDED)
  return [...keys]
}

/** Counts calls that share an account only once, because a single cause can be wrapped in any number of contracts. */
function hasUnrelatedDifferences(findings: readonly Finding<Refutation>[]): boolean {
  let unrelated: Finding<Refutation>[] = []

  for (const finding of findings) {
    const { caller, accounts } = finding.evidence
    if (accounts === undefined) continue

    // A revision is the time at which its finding was made.
    unrelated = unrelated.filter(({ revision }) => revision > finding.revision - HOUR_MS)
    const isRelated = unrelated.some(
      ({ evidence }) =>
        evidence.caller === caller || evidence.accounts?.some((one) => accounts.includes(one)),
    )
    if (!isRelated && unrelated.push(finding) >= DIFFERENCES_MAX) return true
  }
  return false
}
