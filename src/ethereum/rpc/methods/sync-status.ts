/** The results of `eth_syncing` and of the `syncing` subscription, in geth's formats. */

/** Describes a head that is not current. `highestBlock` equals `currentBlock` if no newer block is known. */
export interface SyncStatus {
  /** The head at which the lag began. */
  readonly startingBlock: number
  readonly currentBlock: number
  readonly highestBlock: number
}

/** Reports each change of the status, which is undefined while the head is current. Returns a function to stop. */
export type WatchSyncStatus = (changed: (status: SyncStatus | undefined) => void) => () => void

/** Encodes the result of `eth_syncing`. The counters of geth's snap sync are omitted, as by other execution clients. */
export function encodeSyncing(status: SyncStatus | undefined): false | Readonly<Record<string, string>> {
  if (status === undefined) return false
  return Object.fromEntries(
    Object.entries(status).map(([name, number]) => [name, `0x${number.toString(16)}`]),
  )
}

/** Encodes a notification. geth sends its Go struct here, with capitalised names and decimal numbers. */
export function encodeSyncingEvent(status: SyncStatus | undefined): false | object {
  if (status === undefined) return false
  const { startingBlock, currentBlock, highestBlock } = status
  return {
    syncing: true,
    status: { StartingBlock: startingBlock, CurrentBlock: currentBlock, HighestBlock: highestBlock },
  }
}
