/** Runs Ethereum's official tests, and compares their failures with the known ones (docs/internals/conformance.md). */
import { messageOf } from '#base/lib/fault.ts'
import type { Counts, Verdict } from '#test/conformance/runner/run.ts'
import { failureOf } from './execute.ts'
import type { Fixture } from './fixtures.ts'
import { KNOWN_FAILURES } from './known-failures.ts'

/** Runs tests on the installed build of the EVM. A test that fails as listed counts as skipped. */
export function runStateTests(
  fixtures: Iterable<Fixture>,
  report: (name: string, verdict: Verdict) => void,
): Counts {
  const counts = { passed: 0, failed: 0, skipped: 0 }
  for (const fixture of fixtures) {
    const verdict = judge(fixture.name, failureOrError(fixture))
    counts[verdict.kind]++
    report(fixture.name, verdict)
  }
  return counts
}

function failureOrError(fixture: Fixture): string | undefined {
  try {
    return failureOf(fixture)
  } catch (error) {
    return `threw: ${messageOf(error)}`
  }
}

function judge(name: string, failure: string | undefined): Verdict {
  const known = KNOWN_FAILURES.find(({ tests }) => tests.some((pattern) => pattern.test(name)))
  if (failure !== undefined)
    return known?.failure.test(failure)
      ? { kind: 'skipped', reason: known.cause }
      : { kind: 'failed', reason: failure }
  return known
    ? { kind: 'failed', reason: 'it passes, so remove it from known-failures.ts' }
    : { kind: 'passed' }
}
