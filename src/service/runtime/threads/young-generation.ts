/**
 * Limits the size of V8's young generation. By default it keeps doubling, even under light load, until it
 * takes 128 MB in each busy thread. The dead objects in it also keep their buffers allocated, which looks
 * like a leak to an operator.
 */

const SEMI_SPACE_MB = 16

/** The default limit for a worker thread. V8 sizes the young generation as three semi-spaces. */
export const YOUNG_GENERATION_MB = 3 * SEMI_SPACE_MB
/** The flag that sets the same limit for a main thread, which is possible only on Node's command line. */
export const YOUNG_GENERATION_FLAG = `--max-semi-space-size=${SEMI_SPACE_MB}`

/** Resets the flag once the main thread has its heap, because it would override the limit of every worker thread. */
export function resetYoungGenerationFlag(): void {
  if (process.execArgv.includes(YOUNG_GENERATION_FLAG))
    process.getBuiltinModule('node:v8').setFlagsFromString('--max-semi-space-size=0')
}
