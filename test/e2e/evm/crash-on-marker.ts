/** A preload that gives the addon a fault: its EVM crashes the process if an input contains `MARKER`. */
export const MARKER = 'dead'.repeat(16)

type Enter = (...values: unknown[]) => number

if (process.env['CRASH_ON_MARKER']) {
  const dlopen = process.dlopen.bind(process)
  process.dlopen = (module, path) => {
    dlopen(module, path)
    const addon = (module as { exports: { evmEnter?: Enter } }).exports
    const enter = addon.evmEnter
    if (enter === undefined) return

    addon.evmEnter = (...values) => {
      const hasMarker = values.some(
        (value) => value instanceof Uint8Array && Buffer.from(value).includes(MARKER, 0, 'hex'),
      )
      if (!hasMarker) return enter(...values)

      process.kill(process.pid, 'SIGSEGV')
      for (;;);
    }
  }
}
