/**
 * The last accepted version of a cluster file, so that a rejected edit cannot keep a process from restarting.
 * `drover run` passes it to its children in a variable. A copy on disk serves the processes that systemd starts, and
 * other commands. Under systemd, the accepted secrets and certificates have a copy too, but only in memory.
 */
import { createHash } from 'node:crypto'
import { globSync, statSync } from 'node:fs'
import { homedir } from 'node:os'
import { join, resolve } from 'node:path'
import { loggerFor } from '#service/runtime/output/logging.ts'
import { type Environment, environmentName } from '#service/options/parse.ts'
import type { Logger } from '#base/io/logger.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { ClusterFile } from './cluster-file.ts'
import { checkInputs, checkMachine, checkReplacement } from './inputs.ts'
import { type ClusterContext, openCluster, optionsFor } from './machine.ts'
import { withoutOverridden } from './overrides.ts'
import { type Member, STOP_ORDER } from './processes.ts'
import { ACCEPTED_CREDENTIALS, loadedCredentials } from '#service/runtime/credentials/accepted-credentials.ts'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'
import { readCheckedFile, writeCheckedFile } from '#base/io/node/disk/small-file.ts'

/** Where the systemd units keep their copies. */
const UNIT_CACHES = '/var/cache/drover*'
const UNIT_RUNTIME_DIRECTORIES = '/run/drover*'
/** The commands with which an operator checks an edit. */
const CHECKS_THE_FILE = ['doctor', 'config show', 'run']
/** These run programs or write to paths that the file names, so they must not trust a copy that another user could have changed. */
const NEEDS_OWN_COPY = /^(snapshot (?!list)|check|import|state import)/

/** Returns the name of the variable that holds the accepted text of the file at `path`. */
export function acceptedName(path: string): string {
  return `CLUSTER_FILE_${createHash('sha256').update(resolve(path)).digest('hex').slice(0, 16)}`
}

/** Saves the copy, which may contain secrets. A failure is only logged. */
export function saveAccepted({ path, text }: ClusterFile, environment: Environment, log: Logger): void {
  const copy = copyIn(cacheOf(environment), path)
  try {
    const inMemory = environment['RUNTIME_DIRECTORY']?.split(':')[0]
    if (inMemory) writeCheckedFile(copyIn(inMemory, path), loadedCredentials() ?? '{}', 0o600)
    makeDirectory(cacheOf(environment))
    writeCheckedFile(copy, text, 0o600)
  } catch (error) {
    log.warn('cannot keep a copy of the cluster file: set CACHE_DIRECTORY to a writable directory', {
      error: messageOf(error),
    })
  }
}

/**
 * Opens the cluster file of a command. If it has mistakes, the command gets the last accepted version, unless it checks the file.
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
  const role = roleOf(command)
  const isService = role
    ? 'CACHE_DIRECTORY' in environment
    : command === 'run' && given('dry-run') === undefined
  if (source.text !== undefined || (!isService && (role || CHECKS_THE_FILE.includes(command))))
    return openCluster(source, environment)
  const log = loggerFor(command, { logLevel: 'warn', logFormat: 'auto' })
  const isTrusted = (dir: string): boolean =>
    !isService && (!NEEDS_OWN_COPY.test(command) || statSync(dir).uid === process.geteuid?.())
  const readCopy = (own: string | undefined, ofUnits: string): string | undefined =>
    [...(own ? [own] : []), ...globSync(ofUnits).filter(isTrusted).sort()]
      .flatMap((dir) => readCheckedFile(copyIn(dir, path), log) ?? [])
      .at(0)
  const text = readCopy(cacheOf(environment), UNIT_CACHES)
  const credentials = readCopy(environment['RUNTIME_DIRECTORY']?.split(':')[0], UNIT_RUNTIME_DIRECTORIES)
  try {
    const cluster = await openCluster(source, environment)
    const isEdited = text !== undefined && cluster.file.text !== text
    if (isService || isEdited || credentials) checkFor(command, cluster, { given, isEdited })
    if (isService) saveAccepted(cluster.file, environment, log)
    return cluster
  } catch (error) {
    if (faultCode(error) !== 'options/config-file' || text === undefined) throw error
    log.error('the cluster file is rejected; using its last accepted version', { error: messageOf(error) })
    if (credentials) process.env[ACCEPTED_CREDENTIALS] = credentials
    return openCluster({ ...source, text }, environment)
  }
}

/** Checks what the file refers to, as far as the command needs it. @throws Fault options/config-file, options/machine */
function checkFor(
  command: string,
  cluster: ClusterContext,
  { given, isEdited }: { readonly given: (flag: string) => string | undefined; readonly isEdited: boolean },
): void {
  if (command === 'run') {
    const { processes } = checkMachine(cluster, given('roles'))
    if (isEdited) checkReplacement(processes)
    return
  }
  const role = roleOf(command)
  const options = withoutOverridden(optionsFor(command, cluster), given)
  // A shell lacks the variables of the units, which says nothing about the file.
  const needsVariables = isEdited && (role !== undefined || command === 'status')
  checkInputs([
    Object.fromEntries(Object.entries(options).filter(([, { unset }]) => needsVariables || !unset)),
  ])
  if (role && isEdited) checkReplacement([{ role, options }])
}

function roleOf(command: string): Member | undefined {
  return STOP_ORDER.find((role) => role === command.replace(' serve', ''))
}

function copyIn(directory: string, path: string): string {
  return join(directory, `${acceptedName(path)}.checked`)
}

function cacheOf(environment: Environment): string {
  return environment['CACHE_DIRECTORY']?.split(':')[0] ?? join(homedir(), '.cache', 'drover')
}
