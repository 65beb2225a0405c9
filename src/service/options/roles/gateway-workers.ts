/**
 * Derives the options of each worker process of a gateway with `--processes`, so that the gateway's limits
 * hold for all workers together.
 */
import { shortenId } from '#gateway/group/short-id.ts'
import { shareOf } from '#gateway/routing/shared-slots.ts'
import { memoryOptions } from '#base/io/memory-guard.ts'
import { Fault } from '#base/lib/fault.ts'
import type { GatewayValues } from './gateway.ts'

/**
 * The length to which a gateway's id is shortened. With a dot and the worker's number, it fits the 48
 * characters that a gateway group keeps of an id.
 */
const ID_CHARACTERS_MAX = 45
const MEMORY_BYTES_MIN = memoryOptions.memoryMaxBytes.min
const MIB = 1024 * 1024

/** Checks that the other options can be combined with `--processes`. @throws Fault options/invalid */
export function checkProcesses({
  processes,
  consistency,
  memoryMaxBytes = Infinity,
}: Pick<GatewayValues, 'processes' | 'consistency' | 'memoryMaxBytes'>): void {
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

/**
 * Returns the gateway's id without a worker's number, so that it is the same in all of the gateway's
 * processes. The argument is a worker's options, or those of a gateway without workers.
 */
export function gatewayIdOf({ id, processes }: GatewayValues): string {
  return processes === 1 ? shortenId(id, ID_CHARACTERS_MAX) : id.slice(0, id.lastIndexOf('.'))
}

/** Returns the options of one worker process, which has its own id and a share of the gateway's limits. */
export function workerOptions(values: GatewayValues, index: number): GatewayValues {
  const { id, processes, memoryMaxBytes } = values
  return {
    ...values,
    id: `${shortenId(id, ID_CHARACTERS_MAX)}.${index + 1}`,
    cacheBytes: shareOf(values.cacheBytes, processes),
    requestsInFlightMax: shareOf(values.requestsInFlightMax, processes),
    callerRequestsMax: shareOf(values.callerRequestsMax, processes),
    memoryMaxBytes: memoryMaxBytes && Math.floor(memoryMaxBytes / (processes + 1)),
  }
}
