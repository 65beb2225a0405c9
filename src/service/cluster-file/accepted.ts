/**
 * Keeps the last accepted version of a cluster file, which is the last text that passed all checks on this
 * machine. If an operator makes an invalid edit, a process can still restart with that version.
 *
 * `drover run` passes that version to its children in an environment variable. The processes that systemd
 * starts, and other commands, read a copy on disk. Under systemd, the accepted secrets and certificates have
 * a copy too, but only in the unit's runtime directory, which is in memory.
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

/** The directories in which the systemd units keep their copies of the file. */
export const UNIT_CACHES = '/var/cache/drover*'
/** The directories in which the systemd units keep their copies of the credentials. */
const UNIT_RUNTIME_DIRECTORIES = '/run/drover*'
/** The commands with which an operator checks an edit. For `run`, that is with `--dry-run`. */
const CHECKS_THE_FILE = ['doctor', 'config show', 'run']
/**
 * The commands that run programs or write to paths that the file names. They must not trust a copy that another user
 * could have changed.
 */
const NEEDS_OWN_COPY = /^(snapshot (?!list)|check|state import)/

/** Returns the name of the variable that holds the accepted text of the file at `path`. */
export function acceptedName(path: string): string {
  return `CLUSTER_FILE_${createHash('sha256').update(resolve(path)).digest('hex').slice(0, 16)}`
}

/**
 * Saves a copy of the accepted file, and under systemd also of the loaded credentials. Only the owner can
 * read the copies, because the file may contain secrets too. A failure is only logged.
 */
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
 * Opens the cluster file for a command. If the file has mistakes, returns its last accepted version instead,
 * except to a command that checks the file and to a role that was started by hand.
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

  // A service is `drover run`, or a role that systemd has started with a cache directory.
  const role = roleOf(command)
  const isService = role
    ? 'CACHE_DIRECTORY' in environment
    : command === 'run' && given('dry-run') === undefined

  // Use no copy on disk if the supervisor has passed the accepted text, or if the user must see the mistakes.
  const isStartedByHand = role !== undefined && !isService
  const checksTheFile = CHECKS_THE_FILE.includes(command) && !isService
  if (source.text !== undefined || isStartedByHand || checksTheFile) return openCluster(source, environment)

  const log = loggerFor(command, { logLevel: 'warn', logFormat: 'auto' })
  const { text, credentials } = readAccepted(path, { command, isService }, environment, log)
  try {
    const cluster = await openCluster(source, environment)

    // Also check the files and variables that the cluster file refers to. A service always does, because it then
    // saves this version as accepted. Another command does so only if it has something to fall back to: a
    // different accepted text, or accepted credentials.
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

/**
 * Reads the accepted text of the file at `path` and the accepted credentials. Each is undefined if it has no copy.
 * A service reads only its own copies, whereas another command falls back to those of the systemd units.
 */
function readAccepted(
  path: string,
  { command, isService }: { readonly command: string; readonly isService: boolean },
  environment: Environment,
  log: Logger,
): { readonly text: string | undefined; readonly credentials: string | undefined } {
  const isTrusted = (unitDir: string): boolean => {
    if (isService) return false
    if (!NEEDS_OWN_COPY.test(command)) return true
    return statSync(unitDir).uid === process.geteuid?.()
  }

  const readCopy = (ownDir: string | undefined, unitsPattern: string): string | undefined => {
    const unitDirs = globSync(unitsPattern).filter(isTrusted).sort()
    const dirs = ownDir ? [ownDir, ...unitDirs] : unitDirs
    return dirs.map((dir) => readCheckedFile(copyIn(dir, path), log)).find((copy) => copy !== undefined)
  }

  return {
    text: readCopy(cacheOf(environment), UNIT_CACHES),
    credentials: readCopy(environment['RUNTIME_DIRECTORY']?.split(':')[0], UNIT_RUNTIME_DIRECTORIES),
  }
}

/**
 * Checks the environment variables and files that the cluster file refers to, as far as the command uses
 * them. After an edit, a command that starts roles also checks their directories and the files with the
 * chain's rules.
 *
 * @param given returns the value of a flag or its environment variable
 * @param isEdited true if the file differs from its last accepted version
 * @throws Fault options/config-file, options/machine
 */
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

  // Count an unset variable as a mistake only after an edit, and only for a role or `drover status`. An operator's
  // shell lacks the variables of the systemd units, which does not mean that the file is wrong.
  const needsVariables = isEdited && (role !== undefined || command === 'status')
  const checked = Object.entries(options).filter(([, { unset }]) => needsVariables || !unset)
  checkInputs([Object.fromEntries(checked)])

  if (role && isEdited) checkReplacement([{ role, options }])
}

/** Returns the role that a command runs, or undefined if it runs none. */
function roleOf(command: string): Member | undefined {
  return STOP_ORDER.find((role) => role === command.replace(' serve', ''))
}

function copyIn(directory: string, path: string): string {
  return join(directory, `${acceptedName(path)}.checked`)
}

/** Returns the directory in which this process keeps its copy of the file. */
export function cacheOf(environment: Environment): string {
  return environment['CACHE_DIRECTORY']?.split(':')[0] ?? join(homedir(), '.cache', 'drover')
}
