/**
 * The last accepted version of a cluster file, so that a rejected edit cannot keep a process from restarting.
 * `drover run` passes it to its children in a variable. A copy on disk serves the processes that systemd starts, and
 * `drover status`.
 */
import { createHash } from 'node:crypto'
import { globSync } from 'node:fs'
import { homedir } from 'node:os'
import { join, resolve } from 'node:path'
import { loggerFor } from '#runtime/logging.ts'
import { type Environment, environmentName } from '#options/parse.ts'
import type { Logger } from '#io/logger.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { ClusterFile } from './cluster-file.ts'
import { checkInputs, checkMachine } from './inputs.ts'
import { PROCESS_OPTIONS } from './layout.ts'
import { type ClusterContext, openCluster, optionsFor } from './machine.ts'
import { withoutOverridden } from './overrides.ts'
import { makeDirectory } from '#io/node/disk/make-directory.ts'
import { readCheckedFile, writeCheckedFile } from '#io/node/disk/small-file.ts'

/** Where the systemd units keep their copies. */
const UNIT_CACHES = '/var/cache/drover*'

/** Returns the name of the variable, and of the copy, that hold the accepted text of the file at `path`. */
export function acceptedName(path: string): string {
  return `CLUSTER_FILE_${createHash('sha256').update(resolve(path)).digest('hex').slice(0, 16)}`
}

/** Saves the copy, which may contain secrets. A failure is only logged. */
export function saveAccepted({ path, text }: ClusterFile, environment: Environment, log: Logger): void {
  const copy = join(cacheOf(environment), acceptedName(path))
  try {
    makeDirectory(cacheOf(environment))
    writeCheckedFile(copy, text, 0o600)
  } catch (error) {
    log.warn('cannot keep a copy of the cluster file: set CACHE_DIRECTORY to a writable directory', {
      error: messageOf(error),
    })
  }
}

/**
 * Opens the cluster file of a command. If it has mistakes, a service or `drover status` gets the last accepted version.
 *
 * @throws Fault options/config-file, options/machine
 */
export async function openClusterFor(
  command: string,
  { path, flags }: { readonly path: string; readonly flags: Environment },
  environment: Environment,
): Promise<ClusterContext> {
  const given = (flag: string) => flags[flag] ?? environment[environmentName(flag)]
  const source = { path, machine: given('machine'), text: environment[acceptedName(path)] }
  const isUnit =
    Object.hasOwn(PROCESS_OPTIONS, command.replace(' serve', '')) && 'CACHE_DIRECTORY' in environment
  const isService = isUnit || (command === 'run' && given('dry-run') === undefined)
  if (source.text !== undefined || !(isService || command === 'status'))
    return openCluster(source, environment)
  const log = loggerFor(command, { logLevel: 'warn', logFormat: 'auto' })
  const caches = [cacheOf(environment), ...(isService ? [] : globSync(UNIT_CACHES).sort())]
  const [text] = caches.flatMap((cache) => readCheckedFile(join(cache, acceptedName(path)), log) ?? [])
  try {
    const cluster = await openCluster(source, environment)
    if (cluster.file.text === text) return cluster
    if (command === 'run') checkMachine(cluster, given('roles'))
    else if (text !== undefined) checkInputs([withoutOverridden(optionsFor(command, cluster), given)])
    if (isService) saveAccepted(cluster.file, environment, log)
    return cluster
  } catch (error) {
    if (faultCode(error) !== 'options/config-file' || text === undefined) throw error
    log.error('the cluster file is rejected; using its last accepted version', { error: messageOf(error) })
    return openCluster({ ...source, text }, environment)
  }
}

function cacheOf(environment: Environment): string {
  return environment['CACHE_DIRECTORY']?.split(':')[0] ?? join(homedir(), '.cache', 'drover')
}
