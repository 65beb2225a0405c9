/** The two sizes of a test that repeats its work. The test runner's `--full` chooses the larger one. */
export function sized<T>(reduced: T, full: T): T {
  return process.env['TEST_DROVER_SIZE'] === 'full' ? full : reduced
}

/** Options for node:test, for an expensive test whose feature has a cheaper one too (docs/simulation.md). */
export const FULL_SIZE_ONLY: { skip?: string } = sized({ skip: 'only runs with --full' }, {})
