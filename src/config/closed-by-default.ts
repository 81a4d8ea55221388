/**
 * How `allowFrom: none`, which `starling up` gives a new cluster, is written down. Most earlier versions refuse an
 * invitation with that setting, so it travels in a form that they overlook. A value that the operator has chosen does not.
 */

/** The name under which a parsed invitation holds that form. */
export const closedByDefaultFieldName = 'closedByDefault'

/** Follows the JSON of an invitation, where any parser skips it. */
export const closedByDefaultSuffix = '\n'

/** Tells the default from a chosen value in the settings file, whose comments every version keeps. */
export const closedByDefaultComment =
  '# A new cluster begins with allowFrom: none. This line lets earlier versions join it.'

/** `any` is the absence of the setting. It is stored like that, because earlier versions do not know the word. */
export const isAllowFromAny = (key: string, values: readonly string[] | undefined): boolean =>
  key === 'allowFrom' && values?.join().toLowerCase() === 'any'

export const isAllowFromSet = (value = ''): boolean => value !== '' && value.toLowerCase() !== 'any'
