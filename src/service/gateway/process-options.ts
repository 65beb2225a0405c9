/** Decides the options that belong to a gateway's whole process, which may also run a replica. */
import { defaultThreadCount } from '#service/serving/rpc-threads.ts'

interface RoleOptions {
  readonly rpcThreads: number
  readonly memoryMaxBytes: number | undefined
}

/**
 * Returns the number of RPC threads, or 0 for the default, and the memory limit. Each role gets at least the threads
 * that it asks for. `--processes` sizes only a gateway, so it never takes a replica's default threads away. The limits
 * of both roles add up, and a gateway's alone cannot bound a replica.
 */
export function processOptionsOf(
  gateway: RoleOptions & { readonly processes: number | undefined },
  replica: RoleOptions | undefined,
  defaultCount: typeof defaultThreadCount = defaultThreadCount,
): RoleOptions {
  const { processes = 0 } = gateway
  if (replica === undefined)
    return { rpcThreads: Math.max(gateway.rpcThreads, processes), memoryMaxBytes: gateway.memoryMaxBytes }

  const memoryMaxBytes = replica.memoryMaxBytes && replica.memoryMaxBytes + (gateway.memoryMaxBytes ?? 0)
  const rpcThreads = Math.max(gateway.rpcThreads, replica.rpcThreads) || defaultCount(memoryMaxBytes)
  return { rpcThreads: Math.max(rpcThreads, processes), memoryMaxBytes }
}
