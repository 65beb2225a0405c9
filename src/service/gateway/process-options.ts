/** Decides the options that belong to a gateway's whole process, which may also run a replica. */

interface RoleOptions {
  readonly rpcThreads: number
  readonly memoryMaxBytes: number | undefined
}

/**
 * Returns the number of RPC threads, or 0 for the default, and the memory limit. Each role gets at least the threads
 * that it asks for. The limits of both roles add up, and a gateway's alone cannot bound a replica.
 */
export function processOptionsOf(
  gateway: RoleOptions & { readonly processes: number | undefined },
  replica: RoleOptions | undefined,
): RoleOptions {
  const rpcThreads = Math.max(gateway.rpcThreads, gateway.processes ?? 0, replica?.rpcThreads ?? 0)
  if (replica === undefined) return { rpcThreads, memoryMaxBytes: gateway.memoryMaxBytes }

  const memoryMaxBytes = replica.memoryMaxBytes && replica.memoryMaxBytes + (gateway.memoryMaxBytes ?? 0)
  return { rpcThreads, memoryMaxBytes }
}
