#!/usr/bin/env node
/**
 * Starts drover under Node 24, which comes with the packages, whatever Node is on the PATH. An older Node stays as the parent: it passes
 * signals on, and its end, also by SIGKILL, closes the channel to the real process, which then stops.
 */
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const NODE_MAJOR = 24
const root = join(dirname(fileURLToPath(import.meta.url)), '..')
const source = join(root, 'src', 'cli', 'main.ts')
// A clone runs its sources. The package has only their bundle.
const main = existsSync(source) ? source : join(root, 'dist', 'main.js')

if (Number(process.versions.node.split('.')[0]) >= NODE_MAJOR) await import(pathToFileURL(main).href)
else startWith(packagedNode())

function packagedNode() {
  const platform = `node-${process.platform === 'win32' ? 'win' : process.platform}-${process.arch}`
  try {
    const home = dirname(createRequire(import.meta.url).resolve(`${platform}/package.json`))
    return join(home, 'bin', process.platform === 'win32' ? 'node.exe' : 'node')
  } catch {
    console.error(
      `drover needs Node ${NODE_MAJOR}; this is ${process.version} and the package ${platform} is not installed (npm install)`,
    )
    return process.exit(1)
  }
}

function startWith(node) {
  const child = spawn(node, [main, ...process.argv.slice(2)], { stdio: ['inherit', 'inherit', 'inherit', 'ipc'] })
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => child.kill(signal))
  child.on('exit', (code, signal) => {
    if (signal === null) process.exit(code ?? 1)
    process.removeAllListeners(signal)
    process.kill(process.pid, signal)
  })
}
