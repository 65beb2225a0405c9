/** Collects test results and prints them: a failure at once, a line for each file, and a summary at the end. */
import type { Cost } from './costs.ts'
import type { Report } from './reporter.ts'

type Outcome = Extract<Report, { name: string }>
type Result = Outcome & { readonly file: string }

/** The summary repeats only the start of each cause, which may include the logs of a whole cluster. */
const SUMMARY_CAUSE_LINES = 12

export class TestResults {
  /** The cost of each file that has passed. */
  readonly costs = new Map<string, Cost>()
  readonly #results: Result[] = []
  readonly #isVerbose: boolean

  /** @param isVerbose also print each passed and skipped test */
  constructor({ isVerbose }: { readonly isVerbose: boolean }) {
    this.#isVerbose = isVerbose
  }

  /** Checks whether a test has failed, in `file` or in any file. */
  hasFailed(file?: string): boolean {
    return this.#results.some((each) => each.kind === 'failed' && (file === undefined || each.file === file))
  }

  /** Records a result, and prints the cause if it is a failure. */
  add(file: string, outcome: Outcome): void {
    const result = { ...outcome, file }
    this.#results.push(result)
    if (result.kind === 'failed') console.log(failureText(result, Infinity))
    else if (this.#isVerbose) console.log(`     ${result.kind}: ${result.name}`)
  }

  /** Records the cost of a finished file, and prints its line. @param progress such as `12/400` */
  finishFile(file: string, progress: string, cost: Cost): void {
    const results = this.#results.filter((each) => each.file === file)
    const isSkipped = results.length > 0 && results.every(({ kind }) => kind === 'skipped')
    let verdict = 'ok  '
    if (this.hasFailed(file)) verdict = 'FAIL'
    else if (isSkipped) verdict = 'skip'
    else this.costs.set(file, cost)

    const counts = countsOf(results).filter((count) => !count.startsWith('0 '))
    const details = [...counts, `${cost.seconds.toFixed(1)} s`, `CPU ${cost.cpuSeconds.toFixed(1)} s`].join(
      ', ',
    )
    console.log(`${verdict} [${progress}] ${file} (${details})`)
  }

  /** Prints the skipped tests by reason, then the failures, then `N passed, N failed, N skipped`. */
  printSummary(): void {
    const skipped = this.#results.filter((each) => each.kind === 'skipped')
    for (const [reason, results] of Map.groupBy(skipped, (each) => each.reason)) {
      console.log(`\nSkipped (${reason}):`)
      for (const { file, name } of results) console.log(`  ${file}: ${name}`)
    }
    const failures = this.#results.filter((each) => each.kind === 'failed')
    if (failures.length > 0) console.log('\nFailures:')
    for (const failure of failures) console.log(failureText(failure, SUMMARY_CAUSE_LINES))
    console.log(`\n${countsOf(this.#results).join(', ')}`)
  }
}

function countsOf(results: readonly Result[]): string[] {
  return ['passed', 'failed', 'skipped'].map(
    (kind) => `${results.filter((each) => each.kind === kind).length} ${kind}`,
  )
}

function failureText({ file, name, cause }: Extract<Result, { kind: 'failed' }>, linesMax: number): string {
  const lines = cause.trimEnd().split('\n').slice(0, linesMax)
  return [`FAILED ${file}: ${name}`, ...lines.map((line) => `    ${line}`)].join('\n')
}
