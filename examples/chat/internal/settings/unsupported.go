package settings

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limits that no setting changes.
const (
	SessionLength    = 30 * 24 * time.Hour
	MaxFailedSignIns = 10 // in a minute, for one name from one network
)

// protections lists ignored settings that can ask for a protection which this server lacks.
// Such a value is refused, because its operator would believe the data to be protected.
var protections = []struct {
	names    string // separated by white space
	harmless func(value string) bool
	instead  string // what this server does
}{
	{"ServiceSettings.ConnectionSecurity", isEmpty, plainHTTP},
	{"ServiceSettings.UseLetsEncrypt ServiceSettings.Forward80To443", isBool(false), plainHTTP},
	{`ServiceSettings.EnforceMultifactorAuthentication EmailSettings.RequireEmailVerification
		SamlSettings.Enable OpenIdSettings.Enable GitLabSettings.Enable
		GoogleSettings.Enable Office365Settings.Enable
		ExperimentalSettings.ClientSideCertEnable`, isBool(false), openSignUp},
	{`TeamSettings.EnableUserCreation TeamSettings.EnableOpenServer
		EmailSettings.EnableSignUpWithEmail EmailSettings.EnableSignInWithUsername`, isBool(true), openSignUp},
	{"TeamSettings.RestrictCreationToDomains", isEmpty, openSignUp},
	{"AccessControlSettings.EnableAttributeBasedAccessControl", isBool(false),
		"every user can read every public room"},
	{"ServiceSettings.SessionLengthWebInDays", noLimitBelow(SessionLength.Hours() / 24), longSessions},
	{"ServiceSettings.SessionLengthWebInHours", noLimitBelow(SessionLength.Hours()), longSessions},
	{"ServiceSettings.SessionIdleTimeoutInMinutes", noLimitBelow(SessionLength.Minutes()), longSessions},
	{"ServiceSettings.MaximumLoginAttempts", noLimitBelow(MaxFailedSignIns), neverLocked},
	{"PasswordSettings.MinimumLength", atMost(8), anyPassword},
	{`PasswordSettings.Lowercase PasswordSettings.Uppercase PasswordSettings.Number
		PasswordSettings.Symbol`, isBool(false), anyPassword},
	{`FileSettings.EnableFileAttachments FileSettings.EnableMobileUpload
		FileSettings.EnableMobileDownload`, isBool(true), "every user can upload and download files"},
	{"ComplianceSettings.Enable", isBool(false),
		"this server writes reports only with MessageExportSettings.EnableExport, when `chat report create` asks for one"},
	{"ExperimentalAuditSettings.FileEnabled", isBool(false), "this server writes no audit log (see MessageExportSettings)"},
}

const (
	plainHTTP    = "this server speaks plain HTTP and needs a proxy for TLS"
	openSignUp   = "anyone who can reach this server can sign up and sign in with a password alone"
	longSessions = "sessions last 30 days"
	neverLocked  = "failed sign-ins are rate-limited and never lock an account"
	anyPassword  = "any password of 8 characters or more is accepted"
)

func isEmpty(value string) bool { return value == "" }

func isBool(want bool) func(string) bool {
	return func(value string) bool {
		got, err := strconv.ParseBool(value)
		return err == nil && got == want
	}
}

// noLimitBelow allows a limit of at least lowest, and 0, which means no limit.
func noLimitBelow(lowest float64) func(string) bool {
	return func(value string) bool {
		n, err := strconv.ParseFloat(value, 64)
		return err == nil && (n == 0 || n >= lowest)
	}
}

func atMost(highest float64) func(string) bool {
	return func(value string) bool {
		n, err := strconv.ParseFloat(value, 64)
		return err == nil && n <= highest
	}
}

// maxSuggestions bounds the unknown names for which a similar one is looked up, which is slow.
const maxSuggestions = 100

// validateIgnored reports every ignored setting whose value is unsafe to ignore.
func (c *Config) validateIgnored(accepted map[string]json.RawMessage) error {
	values := readIgnored(accepted)
	var errs []error
	check := func(name string, harmless func(string) bool, instead string) {
		if value := values.get(name); value != "" && !harmless(value) {
			errs = append(errs, fmt.Errorf("%s %q is not supported: %s; remove the setting to accept that",
				name, value, instead))
		}
	}

	for _, p := range protections {
		for name := range strings.FieldsSeq(p.names) {
			check(name, p.harmless, p.instead)
		}
	}

	check("LdapSettings.Enable", isBool(false), "only the JSON value true, without quotes, turns LDAP on")
	if c.LdapSettings.Enable {
		check("LdapSettings.GuestFilter", isEmpty, "every user can read every public room")
		check("LdapSettings.MaximumLoginAttempts", noLimitBelow(MaxFailedSignIns), neverLocked)

		var keys []string
		for f := range reflect.TypeFor[LdapSettings]().Fields() {
			keys = append(keys, f.Name)
		}
		// A misspelled UserFilter or ConnectionSecurity would remove a protection.
		for _, name := range slices.Sorted(maps.Keys(accepted)) {
			key, ok := strings.CutPrefix(variableOf(strings.TrimPrefix(name, envPrefix)), variableOf("LdapSettings."))
			if ok && isSetting(name) {
				errs = append(errs, errWrongType(name))
			} else if ok && !known(ignoredLDAPKeys, key) {
				if len(errs) >= maxSuggestions {
					keys = nil
				}
				remedy := "remove it"
				if meant := nearest(key, keys); meant != "" {
					remedy = "did you mean " + meant + "?"
				}
				errs = append(errs, fmt.Errorf("setting %s is not known: %s", name, remedy))
			}
		}
	}

	if !c.ClusterSettings.EnableGossipEncryption {
		check("ClusterSettings.EnableExperimentalGossipEncryption", isBool(false),
			"cluster traffic is not encrypted while EnableGossipEncryption is false")
	}

	// Files have no retention period of their own. A complete configuration file states
	// FileRetentionDays with its default of 365 even if the operator never chose a period.
	const withMessage = "a file is deleted together with its message, " +
		"regardless of FileRetentionDays and FileRetentionHours"
	r := c.DataRetentionSettings
	hours, _ := strconv.Atoi(values.get("DataRetentionSettings.FileRetentionHours"))
	days, _ := strconv.Atoi(values.get("DataRetentionSettings.FileRetentionDays"))
	if !r.EnableMessageDeletion || retentionPeriod(cmp.Or(days, 365), hours) != r.Period() {
		check("DataRetentionSettings.EnableFileDeletion", isBool(false), withMessage)
	}
	if limit := r.Period().Hours(); r.EnableMessageDeletion {
		check("DataRetentionSettings.FileRetentionHours", atMost(limit), withMessage)
		check("DataRetentionSettings.FileRetentionDays", atMost(max(limit/24, 365)), withMessage)
	}
	return errors.Join(errs...)
}

// ignoredValues holds the text of ignored settings by the name of their environment variable.
type ignoredValues map[string]string

func (v ignoredValues) get(name string) string { return v[variableOf(name)] }

// variableOf returns the environment variable of a setting that is written as "Section.Key".
func variableOf(name string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(name, ".", "_"))
}

// readIgnored flattens ignored sections into settings. The environment overrides the file.
func readIgnored(accepted map[string]json.RawMessage) ignoredValues {
	values := ignoredValues{}
	set := func(variable string, raw json.RawMessage) {
		if override, ok := accepted[variable]; ok {
			raw = override
		}
		var text string
		if json.Unmarshal(raw, &text) != nil {
			text = string(raw)
		}
		values[variable] = strings.TrimSpace(text)
	}

	for name, raw := range accepted {
		var section map[string]json.RawMessage
		if json.Unmarshal(raw, &section) != nil {
			set(variableOf(strings.TrimPrefix(name, envPrefix)), raw)
		}
		for key, raw := range section {
			set(variableOf(name+"."+key), raw)
		}
	}
	return values
}
