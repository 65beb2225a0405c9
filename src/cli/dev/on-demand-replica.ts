/**
 * The on-demand replica that a dev cluster's dashboard can add and remove. Like one that an autoscaler starts, it is
 * not in the cluster file, has no data directory, and finds the cluster through gossip.
 */
import { reservePort } from '#base/io/node/net/reserve-port.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Scope } from '#base/lib/scope.ts'
import { pick, type Process } from '#service/cluster-file/processes.ts'
import { environmentName } from '#service/options/parse.ts'
import { MAIN } from '#service/run/processes.ts'
import { type Child, superviseChild } from '#service/runtime/lifecycle/supervisor.ts'
import { withheldVariables } from './environment.ts'

const ID = 'od1'
/** The options that the on-demand replica copies from a replica of the cluster file. */
const SHARED_FLAGS = /^(join|secret|secret-file|min-free-disk|rpc-threads|(log|tls|kafka)-.*)$/

export interface OnDemandReplica {
  isAdded(): boolean
  /** Starts the process, unless it is running. It joins in the background. */
  add(): Promise<void>
  remove(): Promise<void>
}

/** Prepares an on-demand replica that connects to the cluster as `model` does. It stops when the scope closes. */
export function prepareOnDemandReplica(
  model: Process,
  { log, scope }: { readonly log: Logger; readonly scope: Scope },
): OnDemandReplica {
  let child: Child | undefined
  let listen: string | undefined
  const remove = async (): Promise<void> => {
    await child?.stop()
    child = undefined
  }
  scope.defer(remove)

  return {
    isAdded: () => child !== undefined,
    remove,
    async add() {
      listen ??= `127.0.0.1:${await reservePort(scope)}`
      scope.signal.throwIfAborted()

      const args = ['replica', '--id', ID, '--state', 'on-demand', '--port', '0', '--listen', listen]
      child ??= superviseChild(ID, [MAIN, ...args], { log, variables: () => variablesOf(model) })
    },
  }
}

/**
 * Returns the environment variables that give the on-demand replica the shared options of `model`. Unlike
 * flags, they keep secrets off the command line. An undefined value removes an inherited variable.
 */
function variablesOf(model: Process): Record<string, string | undefined> {
  // If the environment already has a secret, the replica inherits it, so do not pass the model's as well.
  const hasOwnSecret = ['secret', 'secret-file'].some((flag) => environmentName(flag) in process.env)
  const shared = Object.entries(pick(model.options, SHARED_FLAGS))
    .filter(([flag]) => !(hasOwnSecret && flag.startsWith('secret')))
    .map(([flag, { text }]) => [environmentName(flag), text])

  // Hide the variables with the node's URL, which may contain an API key, unless the model needs them.
  return Object.fromEntries([...withheldVariables(model).map((name) => [name, undefined]), ...shared])
}
