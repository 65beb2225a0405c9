/** The two sizes of a test that repeats its work. `npm test -- --full` chooses the larger one. */
export function sized<T>(usual: T, full: T): T {
  return process.env['DROVER_TEST_SIZE'] === 'full' ? full : usual
}
