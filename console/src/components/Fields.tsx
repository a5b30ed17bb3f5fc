// Form controls. Those with a `name` are read from the form's data, and those with `onChange` are controlled.

import type { ComponentChildren } from "preact";
import { useEffect, useId, useRef, useState } from "preact/hooks";
import { Icon } from "./Icon";

const SEARCH_DELAY_MS = 200;

export type Option = readonly [value: string, label: string];

interface FieldProps {
  label: string;
  hint?: ComponentChildren;
  name?: string;
  defaultValue?: string;
  value?: string;
  onChange?: (value: string) => void;
}

interface InputProps extends FieldProps {
  type?: "text" | "password" | "number" | "datetime-local";
  /** Makes the field a text area with this many lines. */
  rows?: number;
  placeholder?: string;
  pattern?: string;
  autocomplete?: string;
  min?: number;
  required?: boolean;
  disabled?: boolean;
  autofocus?: boolean;
}

function Field({ label, hint, children }: FieldProps & { children: (attributes: object) => ComponentChildren }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children({ id, "aria-describedby": hint ? `${id}-hint` : undefined })}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export function Input({ label, hint, onChange, rows, type = "text", ...rest }: InputProps) {
  const onInput = (event: { currentTarget: { value: string } }) => onChange?.(event.currentTarget.value);
  const common = { autocomplete: "off", autocapitalize: "off" as const, spellcheck: false, onInput, ...rest };
  return (
    <Field label={label} hint={hint}>
      {(ids) =>
        rows ? (
          <textarea rows={rows} {...common} {...ids} />
        ) : (
          <input type={type as "text"} step={type === "datetime-local" ? 1 : undefined} {...common} {...ids} />
        )
      }
    </Field>
  );
}

export function Select({ label, hint, name, options, ...state }: FieldProps & { options: readonly Option[] }) {
  const [own, setOwn] = useState(state.defaultValue ?? options[0]?.[0]);
  const { value = own, onChange = setOwn } = state;
  return (
    <Field label={label} hint={hint}>
      {(ids) => (
        <select name={name} value={value} onChange={(event) => onChange(event.currentTarget.value)} {...ids}>
          {options.map(([value, text]) => (
            <option key={value} value={value}>
              {text}
            </option>
          ))}
        </select>
      )}
    </Field>
  );
}

export function Checkbox(props: { label: string; checked: boolean; onChange: (checked: boolean) => void }) {
  return (
    <label class="checkbox">
      <input
        type="checkbox"
        checked={props.checked}
        onChange={(event) => props.onChange(event.currentTarget.checked)}
      />
      {props.label}
    </label>
  );
}

interface ChoicesProps {
  label: string;
  options: readonly Option[];
  value: string;
  onChange: (value: string) => void;
}

/** Radio buttons that look like a segmented control. */
export function Choices({ label, options, value, onChange }: ChoicesProps) {
  const name = useId();
  return (
    <div class="choices" role="radiogroup" aria-label={label}>
      {options.map(([option, text]) => (
        <label key={option}>
          <input type="radio" name={name} checked={option === value} onChange={() => onChange(option)} />
          {text}
        </label>
      ))}
    </div>
  );
}

/** A search field that reports its text after a pause in typing. */
export function SearchBox({ label, value, onChange }: Omit<ChoicesProps, "options">) {
  const [draft, setDraft] = useState<string | null>(null);
  const timer = useRef<number | undefined>(undefined);
  useEffect(() => () => clearTimeout(timer.current), []);
  const onInput = (text: string) => {
    setDraft(text);
    clearTimeout(timer.current);
    timer.current = window.setTimeout(() => {
      onChange(text);
      setDraft(null);
    }, SEARCH_DELAY_MS);
  };
  return (
    <div class="search">
      <Icon name="search" />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        spellcheck={false}
        value={draft ?? value}
        onInput={(event) => onInput(event.currentTarget.value)}
      />
    </div>
  );
}

/** Returns a function that reads the named fields of a form. A missing field is the empty string. */
export function fieldsOf(form: HTMLFormElement): (name: string) => string {
  return (name) => (form.elements.namedItem(name) as HTMLInputElement | null)?.value ?? "";
}

/** Parses lines of the form NAME=VALUE. Throws if a line has no name. */
export function parsePairs(text: string): [name: string, value: string][] {
  const lines = text.split("\n").filter((line) => line.trim());
  return lines.map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`Expected NAME=VALUE, but found "${line}".`);
    return [line.slice(0, at).trim(), line.slice(at + 1)];
  });
}
