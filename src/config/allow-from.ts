/** Reads the word `any` of the setting `allowFrom`, which means the same as the setting's absence. */

export const isAllowFromAny = (key: string, values: readonly string[] | undefined): boolean =>
  key === 'allowFrom' && values?.join().toLowerCase() === 'any'

export const isAllowFromSet = (value = ''): boolean => value !== '' && value.toLowerCase() !== 'any'
