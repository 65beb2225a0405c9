/**
 * Derives from the findings about portable calls the keys that a master reports as *refuted*
 * (docs/internals/portable-calls.md#sampling). Replicas forward the calls that have such a key.
 *
 * Each finding refutes its own key, and no number of findings refutes more. Counting them would prove nothing, because
 * one person can have many addresses, and all callers behind a proxy have the same.
 */
import { someInputsKey } from '#ethereum/evm/portable/samples.ts'
import type { Finding } from '#cluster/link/findings/finding-set.ts'
import type { Refutation } from '#cluster/link/findings/refutation.ts'

/** Lists the refuted keys. */
export function refutedKeys(findings: readonly Finding<Refutation>[]): string[] {
  const keys = findings.flatMap(({ key, evidence: { ofFunction } }) =>
    ofFunction === undefined ? key : [key, someInputsKey(ofFunction)],
  )
  return [...new Set(keys)]
}
