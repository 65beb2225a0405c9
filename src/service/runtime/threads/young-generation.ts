/**
 * The size of V8's young generation. By default it keeps doubling, even under light load, until each busy thread holds
 * 128 MB of it, and the buffers of all its dead objects besides. To an operator that looks like a leak.
 */

const SEMI_SPACE_MB = 16

/** The limit of a worker thread that sets no other. V8 counts three semi-spaces. */
export const YOUNG_GENERATION_MB = 3 * SEMI_SPACE_MB
/** Sets the same limit for a main thread, which is possible only on Node's command line. */
export const YOUNG_GENERATION_FLAG = `--max-semi-space-size=${SEMI_SPACE_MB}`

/** Resets the flag once the main thread has its heap, because it would override the limit of every worker thread. */
export function resetYoungGenerationFlag(): void {
  if (process.execArgv.includes(YOUNG_GENERATION_FLAG))
    process.getBuiltinModule('node:v8').setFlagsFromString('--max-semi-space-size=0')
}
