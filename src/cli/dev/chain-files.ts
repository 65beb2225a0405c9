/** The files in the data directory of `drover dev` that belong to anvil. */
import { join } from 'node:path'

/** Returns the paths of anvil's files in the data directory `dir`. */
export function chainFiles(dir: string) {
  return {
    log: join(dir, 'anvil.log'),
    /**
     * The lock that anvil's parent process (watchdog.ts) holds for as long as it may still save the chain.
     */
    lock: join(dir, 'anvil.lock'),
    /** The chain, as `anvil_dumpState` returns it. */
    state: join(dir, 'anvil-state.hex'),
    /** A marker that exists while the cluster depends on blocks that are only in anvil's memory. */
    unsaved: join(dir, 'anvil-unsaved'),
  }
}
