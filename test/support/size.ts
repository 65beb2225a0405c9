/**
 * Test sizes: tests that repeat their work have a default size, and a larger one under the runner's `--full`.
 */
export function sized<T>(reduced: T, full: T): T {
  return process.env['TEST_DROVER_SIZE'] === 'full' ? full : reduced
}

/**
 * Options for node:test that skip an expensive test without `--full`. Its feature must also have a cheaper
 * test (docs/internals/simulation.md).
 */
export const FULL_SIZE_ONLY: { skip?: string } = sized({ skip: 'only runs with --full' }, {})
