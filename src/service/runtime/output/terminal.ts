/** Decides whether output may contain terminal escape codes. */

/**
 * Returns false if `NO_COLOR` is set (https://no-color.org), or if the terminal is dumb and so has no escape
 * codes.
 */
export function allowsColor(env: NodeJS.ProcessEnv = process.env): boolean {
  return !env['NO_COLOR'] && env['TERM'] !== 'dumb'
}

/** Returns true if colors and lines that redraw themselves may be written to the stream. */
export function isStyled(stream: { readonly isTTY?: boolean }): boolean {
  return stream.isTTY === true && allowsColor()
}

/** Moves the cursor to the first column and erases the line. */
export const ERASE_LINE = '\r\u001b[2K'
