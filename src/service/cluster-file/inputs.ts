/**
 * Checks the environment variables and files that the cluster file refers to, which differ between machines.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { accessSync, constants } from 'node:fs'
import { dirname } from 'node:path'
import { hasAcceptedVersion, loadCredentials } from '#service/runtime/credentials/accepted-credentials.ts'
import { environmentName, type FileOptions } from '#service/options/parse.ts'
import { loadControlToken } from '#service/options/roles/control.ts'
import {
  loadJwtSecret,
  loadSecretFile,
  resolveSecret,
  resolveTrimSecret,
  type SecretSettings,
} from '#service/runtime/credentials/secret.ts'
import { loadCertificate, loadIdentity } from '#service/runtime/credentials/tls.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type Machine, mistakesFault } from './cluster-file.ts'
import { type ClusterContext, requireMachine } from './machine.ts'
import { withoutOverridden } from './overrides.ts'
import type { Process } from './processes.ts'
import { whyUnwritable } from '#base/io/node/disk/permissions.ts'
import { readChainId } from '#service/runtime/expected-chain.ts'
import { filesOf, readKafkaPem } from '#service/runtime/credentials/kafka.ts'
import { readChainConfig } from '#service/runtime/genesis-file.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'

/** Matches the flags of the files that a process reads at its start. */
const INPUT_FILES = /^(.*-(file|cert|key|ca)|genesis|engine-jwt|keys)$/
/** The options that may name a file with the chain's rules, and their readers. */
const RULES = {
  genesis(genesisPath: string) {
    installPrebuiltWasm() // block 0 is hashed, and no role has started yet
    readChainConfig({ genesisPath })
  },
  chain: readChainId,
}
/**
 * The flags of the paths that each role writes to. A role that is not listed writes only to its `datadir`.
 */
const OUTPUTS: Partial<Record<Process['role'], readonly string[]>> = {
  gateway: ['control-datadir', 'control-cache-dir', 'audit-log'],
  control: ['control-datadir'],
  dashboard: [],
}

/**
 * Returns this machine with the processes that `--roles` selects, after checking their variables and files.
 *
 * @throws Fault options/machine, options/config-file
 */
export function checkMachine(cluster: ClusterContext, roles = 'all'): Machine {
  const machine = requireMachine(cluster)
  const processes = machine.processes.filter(({ role }) => {
    if (roles === 'all') return true
    return roles === 'master' ? role === 'master' : role !== 'master'
  })

  checkInputs(processes.map(({ options }) => options))
  return { ...machine, processes }
}

/** Checks that processes with these options have what they need to start. @throws Fault options/config-file */
export function checkInputs(processes: readonly FileOptions[]): void {
  const mistakes = new Set<string>()
  for (const options of processes.map((all) => withoutOverridden(all, variableOf)))
    for (const [flag, { source, unset }] of Object.entries(options)) {
      // Skip a value of the file that the option's own variable overrides.
      if (variableOf(flag) !== undefined) continue

      try {
        if (unset !== undefined) mistakes.add(`${source}: the variable ${unset} is not set`)
        else checkInput(flag, options)
      } catch (error) {
        const prefix = error instanceof Fault ? '' : 'cannot read this file: '
        mistakes.add(`${source}: ${prefix}${messageOf(error)}`)
      }
    }

  if (mistakes.size > 0) throw mistakesFault([...mistakes])
}

/** Lists the directories that a process writes to. `isOwn` is false if other programs may have files there. */
export function outputsOf({ role, options }: Pick<Process, 'role' | 'options'>) {
  const outputs: { path: string; isOwn: boolean; source: string }[] = []
  for (const flag of OUTPUTS[role] ?? ['datadir']) {
    const text = variableOf(flag) ?? options[flag]?.text
    if (!text) continue

    // The audit log is a file, so list its directory, unless it is a device such as /dev/stdout.
    const source = options[flag]?.source ?? flag
    if (flag !== 'audit-log') outputs.push({ path: text, isOwn: true, source })
    else if (!text.startsWith('/dev/')) outputs.push({ path: dirname(text), isOwn: false, source })
  }
  return outputs
}

/**
 * Checks an edited cluster file before it replaces the last version that this machine accepted. The processes
 * must be able to write to their directories, and the files with the chain's rules must be valid. A first
 * start skips these checks, so that a mistake there stops only the role that it concerns.
 *
 * @throws Fault options/config-file
 */
export function checkReplacement(processes: readonly Pick<Process, 'role' | 'options'>[]): void {
  const mistakes = new Set<string>()
  for (const { path, source } of processes.flatMap(outputsOf)) {
    const error = whyUnwritable(path, { contents: 'none' })
    if (error !== undefined) mistakes.add(`${source}: cannot write to ${path}: ${error}`)
  }
  checkRules(processes, mistakes)
}

/** Reads the files with the chain's rules, and throws their mistakes together with the earlier `mistakes`. */
function checkRules(processes: readonly Pick<Process, 'options'>[], mistakes = new Set<string>()): void {
  for (const [flag, read] of Object.entries(RULES))
    for (const { text, source } of new Set(processes.flatMap(({ options }) => options[flag] ?? [])))
      try {
        read(variableOf(flag) ?? text)
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        mistakes.add(`${source}: ${error.message}`)
      }

  if (mistakes.size > 0) throw mistakesFault([...mistakes])
}

/**
 * Makes the checks that a reload needs beyond `checkMachine`: of the directories, the files with the chain's
 * rules, and the file of API keys. A start does not check the API keys, because a gateway can start with its
 * cached copy of the last valid ones.
 *
 * @throws Fault options/config-file, options/keys
 */
export async function checkReload({ processes }: Machine): Promise<void> {
  checkReplacement(processes)
  await checkKeys(processes)
}

/**
 * Checks the files with the chain's rules, and the file of API keys.
 *
 * @throws Fault options/config-file, options/keys
 */
export async function checkContents({ processes }: Machine): Promise<void> {
  checkRules(processes)
  await checkKeys(processes)
}

/** Reads the gateway's file of API keys, if the cluster file names one. @throws Fault options/keys */
async function checkKeys(processes: readonly Process[]): Promise<void> {
  const path = processes.find(({ role }) => role === 'gateway')?.options['keys']?.text ?? 'control'
  if (path === 'control' || variableOf('keys') !== undefined) return

  const { readKeys } = await import('#service/options/key-file.ts')
  installPrebuiltWasm()
  readKeys(path)
}

/** Checks an option's secret or file, by loading it with the same function as the role that uses it. */
function checkInput(flag: string, options: FileOptions): void {
  const textOf = (one: string) => variableOf(one) ?? options[one]?.text
  const path = textOf(flag) ?? ''
  const secret = { secret: textOf('secret'), secretPath: textOf('secret-file') }

  if (flag === 'kafka-ca') return void readKafkaPem(filesOf(flag, path))

  // Check that an input file is readable. `control` means the control store, and is no file. A file is also
  // exempt if the supervisor has passed its last valid contents to this process.
  if (INPUT_FILES.test(flag) && path !== 'control' && !hasAcceptedVersion(path))
    accessSync(path, constants.R_OK)

  if (/^secret(-file)?$/.test(flag)) resolveSecret(secret)
  else if (flag.startsWith('trim-secret'))
    resolveTrimSecret(
      { trimSecret: textOf('trim-secret'), trimSecretPath: textOf('trim-secret-file') },
      tryResolveSecret(secret),
    )
  else if (flag === 'control-token-file') loadControlToken(path, tryResolveSecret(secret))
  else if (flag.endsWith('token-file')) loadSecretFile(flag, path)

  if (flag === 'tls-key')
    loadIdentity({ tlsCertPath: textOf('tls-cert'), tlsKeyPath: path, tlsCaPath: textOf('tls-ca') })
  if (flag === 'https-key') loadCertificate(textOf('https-cert'), path)
  if (/^etcd-(ca|cert)$/.test(flag)) loadCredentials((read) => new X509Certificate(read(path)))
  if (flag === 'etcd-key') loadCredentials((read) => createPrivateKey(read(path)))
  if (flag === 'engine-jwt') loadJwtSecret(path)
}

/**
 * Resolves the cluster's secret. Returns undefined if it is invalid, because the check of its own key reports
 * that.
 */
function tryResolveSecret(settings: SecretSettings): string | undefined {
  try {
    return resolveSecret(settings)
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return undefined
  }
}

function variableOf(flag: string): string | undefined {
  return process.env[environmentName(flag)]
}
