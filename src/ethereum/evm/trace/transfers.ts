/**
 * Collects the logs of a run and adds its ether transfers, for `traceTransfers` of eth_simulateV1 (geth's
 * internal/ethapi/logtracer.go). Each transfer looks like an ERC-20 transfer at ERC-7528's address.
 */
import type { EvmLog } from '#ethereum/revm/evm-values.ts'
import { type EnteredFrame, FRAME_OPCODE, type RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { bigintTo, fromHex } from '#base/lib/bytes.ts'

const ETHER_ADDRESS = fromHex('0xeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee')
/** keccak-256 of `Transfer(address,address,uint256)`. */
const TRANSFER = fromHex('0xddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef')

export interface TransferWatcher {
  readonly frames: NonNullable<RunWatcher['frames']>
  /** The logs and transfers in order, without those of failed call frames. Read it after the run. */
  readonly logs: readonly EvmLog[]
}

/** Creates a watcher that collects logs and ether transfers. */
export function watchTransfers(): TransferWatcher {
  const logs: EvmLog[] = []
  /** For each open frame, the number of logs before it. */
  const starts: number[] = []

  return {
    logs,
    frames: {
      enter(frame) {
        starts.push(logs.length)
        if (movesEther(frame)) logs.push(transferLog(frame))
      },
      exit({ kind }) {
        const start = starts.pop() ?? 0
        if (kind !== 'success') logs.length = start
      },
      log(log) {
        logs.push(log)
      },
    },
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
