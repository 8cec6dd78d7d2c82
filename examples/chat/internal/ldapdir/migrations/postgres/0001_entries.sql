-- Where the entry of each LDAP account was last seen.
CREATE TABLE IF NOT EXISTS chat_ldap_entries (
	user_id varchar(36) NOT NULL PRIMARY KEY,
	dn text NOT NULL
);
