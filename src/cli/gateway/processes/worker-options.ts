/** Derives the options of each worker from those of the gateway, so that its limits hold for all workers together. */
import { shareOf } from '#gateway/routing/shared-slots.ts'
import { memoryOptions } from '#io/memory-guard.ts'
import { Fault } from '#lib/fault.ts'
import { streamAddress } from '#link/codec/link.ts'
import type { GatewayValues } from '#cli/gateway/options.ts'

/** Leaves room for the worker's number in the 48 characters that a gateway group keeps of an id. */
const ID_CHARACTERS_MAX = 45
const MEMORY_BYTES_MIN = memoryOptions.memoryMaxBytes.min
const MIB = 1024 * 1024

/** @throws Fault options/invalid if an option cannot be combined with `--processes` */
export function checkProcesses({ processes, consistency, memoryMaxBytes = Infinity }: GatewayValues): void {
  if (processes === 1) return
  if (consistency === 'session')
    throw new Fault(
      'options/invalid',
      '--consistency session cannot be combined with --processes, because each process would serve its own head: remove one of them',
    )
  const neededBytes = (processes + 1) * MEMORY_BYTES_MIN
  if (memoryMaxBytes < neededBytes)
    throw new Fault(
      'options/invalid',
      `--max-memory is divided among ${processes} workers and their primary, which need at least ${neededBytes / MIB}MiB: raise it, or lower --processes`,
    )
}

export function workerOptions(values: GatewayValues, index: number): GatewayValues {
  const { id, processes, groupListen, memoryMaxBytes } = values
  const isFixed = groupListen !== undefined && !groupListen.endsWith(':0')
  return {
    ...values,
    id: `${id.slice(0, ID_CHARACTERS_MAX)}.${index + 1}`,
    groupListen: isFixed ? streamAddress(groupListen, index) : groupListen,
    cacheBytes: shareOf(values.cacheBytes, processes),
    requestsInFlightMax: shareOf(values.requestsInFlightMax, processes),
    requestsQueuedMax: shareOf(values.requestsQueuedMax, processes),
    callerRequestsMax: shareOf(values.callerRequestsMax, processes),
    memoryMaxBytes: memoryMaxBytes && Math.floor(memoryMaxBytes / (processes + 1)),
  }
}
