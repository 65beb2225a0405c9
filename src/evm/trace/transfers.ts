/**
 * Collects the logs of a run with their indexes in the block. Optionally adds ether transfers, for
 * `traceTransfers` of eth_simulateV1 (geth's internal/ethapi/logtracer.go). Each looks like an ERC-20
 * transfer at ERC-7528's address. Reverted logs are dropped, but their indexes are not reused.
 */
import type { EvmLog } from '#wasm/evm-values.ts'
import { type EnteredFrame, FRAME_OPCODE, type RunWatcher } from '#wasm/run-watcher.ts'
import { bigintTo, fromHex } from '#lib/bytes.ts'

const ETHER_ADDRESS = fromHex('0xeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee')
/** keccak-256 of `Transfer(address,address,uint256)`. */
const TRANSFER = fromHex('0xddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef')

export interface IndexedLog extends EvmLog {
  /** The log's index in the block. */
  readonly index: number
}

export interface LogWatcher {
  readonly frames: NonNullable<RunWatcher['frames']>
  /** Returns the logs in order. Call it after the run. */
  logs(): readonly IndexedLog[]
  /** Returns the next log index, counting the logs of reverted frames too. */
  end(): number
}

/**
 * Creates a watcher that collects logs and, if `transfers` is `traced`, ether transfers.
 *
 * @param from the index of the first log
 */
export function watchLogs(from: number, transfers: 'traced' | 'untraced'): LogWatcher {
  const logs: IndexedLog[] = []
  /** For each open frame, the number of logs before it. */
  const starts: number[] = []
  let index = from
  const add = ({ address, topics, data }: EvmLog): void =>
    void logs.push({ address, topics, data, index: index++ })
  return {
    frames: {
      enter(frame) {
        starts.push(logs.length)
        if (transfers === 'traced' && movesEther(frame)) add(transferLog(frame))
      },
      exit({ kind }) {
        const start = starts.pop() ?? 0
        if (kind !== 'success') logs.length = start
      },
      log: add,
    },
    logs: () => logs,
    end: () => index,
  }
}

function movesEther({ opcode, value = 0n }: EnteredFrame): boolean {
  return opcode !== FRAME_OPCODE.delegateCall && opcode !== FRAME_OPCODE.callCode && value > 0n
}

function transferLog({ from, to, value = 0n }: EnteredFrame): EvmLog {
  return { address: ETHER_ADDRESS, topics: [TRANSFER, padded(from), padded(to)], data: bigintTo(value, 32) }
}

function padded(address: Uint8Array): Uint8Array {
  const word = new Uint8Array(32)
  word.set(address, 12)
  return word
}
