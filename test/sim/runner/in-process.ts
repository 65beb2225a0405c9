/**
 * Runs seeds in the current process. It loads the WebAssembly module, runs each turn in its own macrotask,
 * and reports unhandled rejections as bugs.
 */
import { readFileSync } from 'node:fs'
import { installWasm } from '#ethereum/revm/module.ts'
import type { ScenarioOptions } from '#sim/scenario/options.ts'
import { type Driver, runSeed, type SeedRun } from '#sim/scenario/run-seed.ts'
import { Killed } from '#sim/world/incarnation.ts'

export type RunOne = (seed: number, options: ScenarioOptions, verbosity: 'short' | 'full') => Promise<SeedRun>

/**
 * Number of turns per event loop iteration. Batching them avoids polling for I/O, which a simulation never
 * has. Promises still settle between any two turns.
 */
const TURNS_PER_ITERATION = 64

/** Returns a function that runs one seed in this process. Call it only once per process. */
export function createRunOne(): RunOne {
  const drive = createDriver()
  return (seed, options, verbosity) => {
    // Stack traces of expected faults would take a third of the run time. Only a replay records them.
    Error.stackTraceLimit = verbosity === 'full' ? 10 : 0
    return runSeed(seed, options, { drive, verbosity })
  }
}

/**
 * Loads the WebAssembly module and returns the driver that runs a simulation's turns. Call it only once per
 * process.
 */
export function createDriver(): Driver {
  const wasm = readFileSync(new URL('../../../crates/evm/drover_evm.wasm', import.meta.url))
  installWasm(new WebAssembly.Module(wasm))
  /**
   * The first unhandled rejection since the last turn. Rejections in killed processes are expected and
   * ignored.
   */
  let unhandled: { readonly reason: unknown } | undefined
  process.on('unhandledRejection', (reason) => {
    if (!(reason instanceof Killed)) unhandled ??= { reason }
  })
  /** Gives each turn its own macrotask, so that all promises of the previous turn have settled. */
  return (turn) => {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    let isOver = false
    const next = (): void => {
      if (isOver) return
      try {
        const seen = unhandled
        unhandled = undefined
        if (seen !== undefined) throw seen.reason
        if (turn()) return void setImmediate(next)
        resolve()
      } catch (error) {
        reject(error)
      }
      isOver = true
    }
    for (let i = 0; i < TURNS_PER_ITERATION; i++) setImmediate(next)
    return promise
  }
}
