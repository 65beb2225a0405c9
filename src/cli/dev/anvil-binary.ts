/**
 * Locates the anvil executable. It looks for Foundry's npm package beside Drover and in the user's cache, then on
 * the PATH, and last for the package in the working directory.
 */
import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { homedir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { Fault } from '#base/lib/fault.ts'

/** The version that the dev chain's genesis and flags are written for. */
const VERSION = '1.7.1'
const PACKAGES: Readonly<Record<string, string>> = {
  'darwin-arm64': '@foundry-rs/anvil-darwin-arm64',
  'darwin-x64': '@foundry-rs/anvil-darwin-amd64',
  'linux-arm64': '@foundry-rs/anvil-linux-arm64',
  'linux-x64': '@foundry-rs/anvil-linux-amd64',
  'win32-x64': '@foundry-rs/anvil-win32-amd64',
}

type Machine = Pick<NodeJS.Process, 'platform' | 'arch' | 'env' | 'cwd'>

/** Returns the path of anvil. @throws Fault dev/no-anvil */
export function findAnvil({ platform, arch, env, cwd }: Machine = process): string {
  const name = PACKAGES[`${platform}-${arch}`]
  const executable = platform === 'win32' ? 'anvil.exe' : 'anvil'

  // Suggest an install into the cache, because it needs no root and works however Drover was installed.
  const cache = join(env['HOME'] ?? homedir(), '.cache', 'drover', 'anvil')
  const path = env['PATH']?.split(delimiter) ?? []
  const binIn = (prefix: string, pack: string): string => join(prefix, 'node_modules', pack, 'bin')
  const directories =
    name === undefined ? path : [...binDirectoryOf(name), binIn(cache, name), ...path, binIn(cwd(), name)]
  const found = directories.map((directory) => join(directory, executable)).find((file) => existsSync(file))
  if (found !== undefined) return found

  const fromNpm =
    name === undefined ? '' : `run "npm install --prefix ${shellWord(cache)} ${name}@${VERSION}", `
  throw new Fault(
    'dev/no-anvil',
    `anvil is not installed: ${fromNpm}install Foundry (https://getfoundry.sh), or use your own node with --client`,
  )
}

/** Returns a list with the `bin` directory of an npm package, or an empty list if the package is not installed. */
function binDirectoryOf(name: string): string[] {
  try {
    return [join(dirname(createRequire(import.meta.url).resolve(`${name}/package.json`)), 'bin')]
  } catch {
    return []
  }
}

/** Quotes a path for a POSIX shell, if it needs that. */
function shellWord(path: string): string {
  return /^[\w./-]+$/.test(path) ? path : `'${path.replaceAll("'", String.raw`'\''`)}'`
}
